# Needs KEDA 2.8 or newer. Lag is what waits and what is being worked on; candidates wait in pages, so their lag counts pages. What was given
# up is no lag: trimtab_events_dead_total counts it, and `trimtab dead list` shows it.
#
# More processes than a consumer hands out events to would stand idle: what one process takes at once, times the most of them, is at most
# max_ack_pending of its consumer (docs/operations.md has the numbers).
# All of them read the shards of one scan. Never none: scanners have the timer. A request that waits for the end of a scan is lag as well.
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
# Nothing to decide, no process.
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
# Never none: an act that a crash interrupted is judged by the executor that comes back.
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
# One is enough for most; each keeps a record of its own.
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
