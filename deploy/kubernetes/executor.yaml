# The executor revalidates, logs and executes decisions. It is the only role that changes the target, so review a plan
# before you apply this file. It is a StatefulSet because a restarted executor needs its audit log to verify interrupted
# actions, and its copy of the protections to notice that the bus has lost them.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trimtab-executor
  namespace: trimtab
  labels:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: executor
spec:
  serviceName: trimtab-executor
  podManagementPolicy: Parallel
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: trimtab
      app.kubernetes.io/component: executor
  template:
    metadata:
      labels:
        app.kubernetes.io/name: trimtab
        app.kubernetes.io/component: executor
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
            - "executor"
            - "--apply"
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
              value: _INBOX_executor
            - name: TRIMTAB_KEYS__SEED_FILE
              value: /run/secrets/trimtab/signing.seed
            - name: TRIMTAB_PULSAR__TOKEN_FILE
              value: /run/secrets/trimtab/broker.token
            - name: TRIMTAB_KEYS__TRUSTED_DECIDERS
              valueFrom:
                configMapKeyRef:
                  name: trimtab-trusted-keys
                  key: deciders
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
            secretName: trimtab-executor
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
  name: trimtab-executor
  namespace: trimtab
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: trimtab
    app.kubernetes.io/component: executor
  ports:
    - name: http
      port: 8480
      targetPort: http
