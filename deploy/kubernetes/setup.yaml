# Creates missing streams, consumers and buckets as the NATS admin user. Run it at installation and after each upgrade.
apiVersion: batch/v1
kind: Job
metadata:
  name: trimtab-setup
  namespace: trimtab
spec:
  backoffLimit: 10
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: trimtab
        app.kubernetes.io/component: admin
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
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
            - "nats"
            - "setup"
          env:
            - name: TRIMTAB_CONFIG
              value: /etc/trimtab/trimtab.toml
            - name: TRIMTAB_NATS__NKEY_FILE
              value: /run/secrets/trimtab/nats.nkey
            - name: TRIMTAB_NATS__INBOX_PREFIX
              value: _INBOX_admin
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 128Mi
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
      volumes:
        - name: config
          configMap:
            name: trimtab
        - name: secrets
          secret:
            secretName: trimtab-admin
            defaultMode: 288
