# The audit worker. It writes all outcomes to an audit log on its own volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trimtab-audit
  namespace: trimtab
  labels:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: audit
spec:
  serviceName: trimtab-audit
  podManagementPolicy: Parallel
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: trimtab
      app.kubernetes.io/component: audit
  template:
    metadata:
      labels:
        app.kubernetes.io/name: trimtab
        app.kubernetes.io/component: audit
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
            - "audit"
            - "run"
            - "--name=$(POD_NAME)"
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
              value: _INBOX_audit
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
            secretName: trimtab-audit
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
            storage: 10Gi
---
# Gives the pods stable names.
apiVersion: v1
kind: Service
metadata:
  name: trimtab-audit
  namespace: trimtab
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: audit
  ports:
    - name: http
      port: 8480
      targetPort: http
