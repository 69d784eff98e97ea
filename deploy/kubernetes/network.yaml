# Deny all traffic that the policies below do not allow.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nothing
  namespace: trimtab
spec:
  podSelector: {}
  policyTypes:
    - Ingress
    - Egress
---
# DNS for all roles.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: names
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trimtab
  policyTypes:
    - Egress
  egress:
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: kube-system
      ports:
        - protocol: UDP
          port: 53
        - protocol: TCP
          port: 53
---
# All roles and the setup job connect to NATS.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: to-nats
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trimtab
  policyTypes:
    - Egress
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: nats
      ports:
        - protocol: TCP
          port: 4222
---
# Scanners, executors and the console read the metadata.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: to-metadata
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trimtab
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values:
          - scanner
          - executor
          - console
  policyTypes:
    - Egress
  egress:
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: pulsar
      ports:
        - protocol: TCP
          port: 2181
---
# Only executors connect to brokers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: to-brokers
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trimtab
      app.kubernetes.io/component: executor
  policyTypes:
    - Egress
  egress:
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: pulsar
      ports:
        - protocol: TCP
          port: 8080
        - protocol: TCP
          port: 6650
---
# NATS accepts the roles on its client port, and KEDA and monitoring on its monitoring port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nats
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: nats
  policyTypes:
    - Ingress
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: trimtab
      ports:
        - protocol: TCP
          port: 4222
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: keda
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - protocol: TCP
          port: 8222
---
# Metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: metrics
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trimtab
  policyTypes:
    - Ingress
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - protocol: TCP
          port: 8480
---
# Users reach the console through the TLS proxy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: console
  namespace: trimtab
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trimtab
      app.kubernetes.io/component: console
  policyTypes:
    - Ingress
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: ingress
      ports:
        - protocol: TCP
          port: 8480
