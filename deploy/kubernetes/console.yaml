# The web console. Users log in with personal tokens (secrets.yaml). It is a StatefulSet because it keeps an audit log
# of their requests on its own volume.
#
# This console is read-only. To let operators approve plans and make changes (docs/console.md):
#   1. Add the argument "--apply".
#   2. Set TRIMTAB_NATS__INBOX_PREFIX to _INBOX_approver, and put that NATS user's seed in the console's secret.
#   3. Add signing.seed to the secret, and set TRIMTAB_KEYS__SEED_FILE to /run/secrets/trimtab/signing.seed.
#   4. Add the public key of signing.seed to the deciders in trimtab-trusted-keys.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trimtab-console
  namespace: trimtab
  labels:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: console
spec:
  serviceName: trimtab-console
  podManagementPolicy: Parallel
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: trimtab
      app.kubernetes.io/component: console
  template:
    metadata:
      labels:
        app.kubernetes.io/name: trimtab
        app.kubernetes.io/component: console
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8480"
    spec:
      automountServiceAccountToken: false
      # A graceful shutdown takes at most 30 s.
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: trimtab
          image: registry.example/trimtab:0.2.0
          args:
            - "console"
            - "--every=1h"
          env:
            - name: TRIMTAB_CONFIG
              value: /etc/trimtab/trimtab.toml
            - name: TRIMTAB_STATE_DIR
              value: /var/lib/trimtab
            - name: TRIMTAB_NATS__NKEY_FILE
              value: /run/secrets/trimtab/nats.nkey
            - name: TRIMTAB_NATS__INBOX_PREFIX
              value: _INBOX_console
            - name: TRIMTAB_CONSOLE__TOKENS_FILE
              value: /run/secrets/trimtab/people
            # The host name that users enter. They connect over HTTPS.
            - name: TRIMTAB_CONSOLE__HOSTS
              value: trimtab.example.com
            - name: TRIMTAB_CONSOLE__BEHIND_TLS
              value: "true"
            - name: TRIMTAB_KEYS__TRUSTED_EXECUTORS
              valueFrom:
                configMapKeyRef:
                  name: trimtab-trusted-keys
                  key: executors
          ports:
            - name: http
              containerPort: 8480
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 20
            timeoutSeconds: 5
          # Fails during shutdown, and while NATS, the store or the target is unreachable.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: config
              mountPath: /etc/trimtab
              readOnly: true
            - name: secrets
              mountPath: /run/secrets/trimtab
              readOnly: true
            - name: http
              mountPath: /run/secrets/http
              readOnly: true
            - name: state
              mountPath: /var/lib/trimtab
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
        - name: config
          configMap:
            name: trimtab
        - name: secrets
          secret:
            secretName: trimtab-console
            defaultMode: 288
        - name: http
          secret:
            secretName: trimtab-http
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 1Gi
---
# The console serves plain HTTP. Put a TLS proxy in front of this service.
apiVersion: v1
kind: Service
metadata:
  name: trimtab-console
  namespace: trimtab
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: console
  ports:
    - name: http
      port: 8480
      targetPort: http
