# Requires KEDA 2.8 or later. Lag counts queued and in-flight events; for deciders, an event is a page of candidates.
# Dead letters are not lag: see trimtab_events_dead_total and `trimtab dead list`.
#
# Keep maxReplicaCount times the events per process within the consumer's max_ack_pending, or the extra processes stay
# idle. docs/operations.md has the numbers.
#
# A bus with several targets has the consumers scanner-NAME, decider-NAME and executor-NAME instead. Repeat each of those
# triggers for every target; KEDA scales on the highest. `trimtab status` lists the consumers.
#
# Scanners share the shards of one scan. Keep at least one, because they run the scan timer. A request that waits for
# its scan to end also counts as lag.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: trimtab-scanner
  namespace: trimtab
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: trimtab-scanner
  pollingInterval: 5
  cooldownPeriod: 120
  minReplicaCount: 1
  maxReplicaCount: 3
  triggers:
    - type: nats-jetstream
      metadata:
        natsServerMonitoringEndpoint: nats.trimtab.svc:8222
        account: TRIMTAB
        stream: TT_REQ
        consumer: scanner
        lagThreshold: "16"
        activationLagThreshold: "0"
---
# Deciders scale to zero when there are no candidates.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: trimtab-decider
  namespace: trimtab
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: trimtab-decider
  pollingInterval: 5
  cooldownPeriod: 120
  minReplicaCount: 0
  maxReplicaCount: 8
  triggers:
    - type: nats-jetstream
      metadata:
        natsServerMonitoringEndpoint: nats.trimtab.svc:8222
        account: TRIMTAB
        stream: TT_CAND
        consumer: decider
        lagThreshold: "50"
        activationLagThreshold: "0"
---
# Keep at least one executor: it verifies interrupted actions when it restarts.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: trimtab-executor
  namespace: trimtab
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: trimtab-executor
  pollingInterval: 5
  cooldownPeriod: 120
  minReplicaCount: 1
  maxReplicaCount: 8
  triggers:
    - type: nats-jetstream
      metadata:
        natsServerMonitoringEndpoint: nats.trimtab.svc:8222
        account: TRIMTAB
        stream: TT_DEC
        consumer: executor
        lagThreshold: "20"
        activationLagThreshold: "0"
---
# One audit worker is usually enough. Each keeps its own audit log.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: trimtab-audit
  namespace: trimtab
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: trimtab-audit
  pollingInterval: 5
  cooldownPeriod: 120
  minReplicaCount: 1
  maxReplicaCount: 2
  triggers:
    - type: nats-jetstream
      metadata:
        natsServerMonitoringEndpoint: nats.trimtab.svc:8222
        account: TRIMTAB
        stream: TT_RES
        consumer: audit
        lagThreshold: "500"
        activationLagThreshold: "0"
