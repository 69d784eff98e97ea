# The scanner reads metadata and publishes candidates. One scan runs at a time, and all scanners share its shards.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: trimtab-scanner
  namespace: trimtab
  labels:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: scanner
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: trimtab
      app.kubernetes.io/component: scanner
  template:
    metadata:
      labels:
        app.kubernetes.io/name: trimtab
        app.kubernetes.io/component: scanner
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
            - "scanner"
            - "--every=1h"
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TRIMTAB_CONFIG
              value: /etc/trimtab/trimtab.toml
            - name: TRIMTAB_STATE_DIR
              value: /var/lib/trimtab
            - name: TRIMTAB_NATS__NKEY_FILE
              value: /run/secrets/trimtab/nats.nkey
            - name: TRIMTAB_NATS__INBOX_PREFIX
              value: _INBOX_scanner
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
            secretName: trimtab-scanner
            defaultMode: 288
        - name: http
          secret:
            secretName: trimtab-http
            defaultMode: 288
        - name: state
          emptyDir: {}
