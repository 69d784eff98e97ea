# A Kafka broker whose log directory is recovered before each start of its container. See docs/kafka-start.md.
#
# This is one node without authentication. For your own StatefulSet, take the init container, the volume `trimtab`, the
# command and the startup probe.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kafka
data:
  server.properties: |
    process.roles=broker,controller
    node.id=1
    controller.quorum.voters=1@localhost:9093
    controller.listener.names=CONTROLLER
    listeners=PLAINTEXT://:9092,CONTROLLER://localhost:9093
    advertised.listeners=PLAINTEXT://kafka-0.kafka:9092
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    # A subdirectory of the mount point, so that truncated data can be saved next to it.
    log.dirs=/var/lib/kafka/data/logs
    offsets.topic.replication.factor=1
    transaction.state.log.replication.factor=1
    transaction.state.log.min.isr=1
    share.coordinator.state.topic.replication.factor=1
    share.coordinator.state.topic.min.isr=1
---
apiVersion: v1
kind: Service
metadata:
  name: kafka
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: kafka
  ports:
    - name: client
      port: 9092
      targetPort: client
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kafka
spec:
  serviceName: kafka
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kafka
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kafka
    spec:
      automountServiceAccountToken: false
      # Kafka's image and trimtab would take the variables of a Service named kafka or trimtab for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        # The user of Kafka's image.
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: copy-trimtab
          image: registry.example/trimtab:0.2.0
          args: ["recover", "--copy-binary", "/opt/trimtab/trimtab"]
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
            limits:
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: trimtab
              mountPath: /opt/trimtab
      containers:
        - name: kafka
          image: apache/kafka:4.4.0
          command:
            - /opt/trimtab/trimtab
            - recover
            # The image generates /opt/kafka/config/server.properties from this file, but only after the recovery.
            - --properties=/mnt/shared/config/server.properties
            - --max-interval=30m
            - --exec
          # The image's own command.
          args: ["/etc/kafka/docker/run"]
          ports:
            - name: client
              containerPort: 9092
          # Suspends the liveness probe for up to 1 hour: --max-interval, and as long again for the broker.
          startupProbe:
            tcpSocket:
              port: client
            periodSeconds: 10
            failureThreshold: 360
          livenessProbe:
            tcpSocket:
              port: client
            periodSeconds: 20
            timeoutSeconds: 5
          readinessProbe:
            tcpSocket:
              port: client
            periodSeconds: 10
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            # The image writes its configuration and logs below /opt/kafka.
            readOnlyRootFilesystem: false
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: trimtab
              mountPath: /opt/trimtab
              readOnly: true
            - name: config
              mountPath: /mnt/shared/config
              readOnly: true
            - name: data
              mountPath: /var/lib/kafka/data
      volumes:
        - name: trimtab
          emptyDir: {}
        - name: config
          configMap:
            name: kafka
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
