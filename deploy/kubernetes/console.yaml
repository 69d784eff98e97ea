# The console: what would be freed and why, what was done, and the story of each thing that was touched. People log in with a token each
# (secrets.yaml). Its record, of who did what on it, is on a disk of its own, which is why it is no Deployment.
#
# As it is here it only looks: its user may change nothing. To have people act on it, give it the user `approver` and a key that executors obey
# (docs/console.md): "--apply" as another argument, TRIMTAB_NATS__INBOX_PREFIX = _INBOX_approver, TRIMTAB_KEYS__SEED_FILE =
# /run/secrets/trimtab/signing.seed, in its secret the seed of that user and `signing.seed`, and the public key of that beside the decider's in
# trimtab-trusted-keys.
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
      # a role ends within 30 s of being told to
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
          image: registry.example/trimtab:0.1.0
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
            # the name that people call it by, and that they come by https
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
          # not while NATS, the state there or the target cannot be reached, and not once it was told to end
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
# for whatever puts TLS before it: it speaks plain HTTP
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
