# Placeholders only. Fill them from your secret store and never commit the result. Create each seed with `trimtab keys
# new FILE`.
# The NATS admin user, for setup.yaml only.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-admin
  namespace: trimtab
type: Opaque
stringData:
  nats.nkey: REPLACE-with-the-content-of-admin.nkey
---
# The scanner reads metadata and cannot change the target.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-scanner
  namespace: trimtab
type: Opaque
stringData:
  nats.nkey: REPLACE-with-the-content-of-scanner.nkey
---
# The decider signs decisions.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-decider
  namespace: trimtab
type: Opaque
stringData:
  nats.nkey: REPLACE-with-the-content-of-decider.nkey
  signing.seed: REPLACE-with-the-content-of-decider.seed
---
# The executor signs outcomes, and is the only role with broker credentials.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-executor
  namespace: trimtab
type: Opaque
stringData:
  nats.nkey: REPLACE-with-the-content-of-executor.nkey
  signing.seed: REPLACE-with-the-content-of-executor.seed
  broker.token: REPLACE-with-a-token-of-the-brokers
---
# The audit worker.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-audit
  namespace: trimtab
type: Opaque
stringData:
  nats.nkey: REPLACE-with-the-content-of-audit.nkey
---
# The read-only console, and its users: one line from `trimtab console token NAME` for each.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-console
  namespace: trimtab
type: Opaque
stringData:
  nats.nkey: REPLACE-with-the-content-of-console.nkey
  people: REPLACE-with-a-line-for-each-person
---
# The bearer token for webhooks.
apiVersion: v1
kind: Secret
metadata:
  name: trimtab-http
  namespace: trimtab
type: Opaque
stringData:
  token: REPLACE-with-a-long-random-text
