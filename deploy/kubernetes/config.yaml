# Configuration for all roles. Secrets are in secrets.yaml, and per-role settings in each role's environment.
apiVersion: v1
kind: ConfigMap
metadata:
  name: trimtab
  namespace: trimtab
data:
  trimtab.toml: |
    system = "pulsar"

    [pulsar]
    metadata = "zk://zookeeper.pulsar.svc:2181"
    admin = ["http://broker.pulsar.svc:8080"]

    [nats]
    url = "nats://nats.trimtab.svc:4222"
    # Only setup.yaml has permission to create streams.
    create = false

    [http]
    listen = "0.0.0.0:8480"
    # The bearer token for webhooks. Health checks and metrics need none.
    token_file = "/run/secrets/http/token"

    [caps]
    max_acts = 1000

    [limits]
    # The replica limits in scaling.yaml depend on this value.
    acts_at_once = 4
---
# The public keys of the NATS users, which nats.yaml passes to the server. They are not secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: trimtab-public-keys
  namespace: trimtab
data:
  TRIMTAB_ADMIN_NKEY: REPLACE-with-the-public-key-of-admin.nkey
  TRIMTAB_SCANNER_NKEY: REPLACE-with-the-public-key-of-scanner.nkey
  TRIMTAB_DECIDER_NKEY: REPLACE-with-the-public-key-of-decider.nkey
  TRIMTAB_EXECUTOR_NKEY: REPLACE-with-the-public-key-of-executor.nkey
  TRIMTAB_AUDIT_NKEY: REPLACE-with-the-public-key-of-audit.nkey
  TRIMTAB_RECOVER_NKEY: REPLACE-with-the-public-key-of-recover.nkey
  TRIMTAB_RECOVERY_NKEY: REPLACE-with-the-public-key-of-recovery.nkey
  TRIMTAB_DISK_NKEY: REPLACE-with-the-public-key-of-disk.nkey
  TRIMTAB_CONSOLE_NKEY: REPLACE-with-the-public-key-of-console.nkey
  TRIMTAB_APPROVER_NKEY: REPLACE-with-the-public-key-of-approver.nkey
  TRIMTAB_OPERATOR_NKEY: REPLACE-with-the-public-key-of-operator.nkey
  TRIMTAB_OBSERVER_NKEY: REPLACE-with-the-public-key-of-observer.nkey
---
# The trusted signing keys. During a rotation, separate several keys with commas (docs/security.md).
apiVersion: v1
kind: ConfigMap
metadata:
  name: trimtab-trusted-keys
  namespace: trimtab
data:
  deciders: REPLACE-with-the-public-key-of-decider.seed
  executors: REPLACE-with-the-public-key-of-executor.seed
