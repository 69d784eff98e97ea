# trimtab with everything around it, for trying it out on one machine.
#
#   docker compose up                                 NATS and one trimtab that plans and does nothing
#   docker compose --profile roles up --scale trimtab=0
#                                                     the same work, one process a role
#   docker compose --profile pulsar up                and a Pulsar cluster to look at
#   docker compose --profile kafka up                 and a Kafka broker whose log dirs are recovered before it starts
#   docker compose --profile hedwig up                and a region of Hedwig with two hubs, and a trimtab that looks at it
#   docker compose --profile jaeger up                and a page for the traces, http://localhost:16686
#
# Nothing acts: trimtab stays dry until TRIMTAB_MODE=apply is set. NATS and Pulsar ask for no passwords, and only loopback
# ports of the host are opened. Deciders and executors sign what they say. For the profile roles make two keys with
# `trimtab keys new`, put the seeds into deploy/compose/keys/decider.seed and executor.seed (never into the repository), and
# the public halves into TRIMTAB_DECIDER_KEY and TRIMTAB_EXECUTOR_KEY.
name: trimtab

x-trimtab: &trimtab
  image: trimtab
  build:
    context: .
    dockerfile: Containerfile
  restart: unless-stopped
  read_only: true
  # plans and surveys of ledgers are spooled there
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # longer than a worker may need to finish or hand back what it holds
  stop_grace_period: 40s
  configs:
    - source: trimtab
      target: /etc/trimtab/trimtab.toml
  environment: &trimtab-environment
    TRIMTAB_CONFIG: /etc/trimtab/trimtab.toml
    TRIMTAB_MODE: ${TRIMTAB_MODE:-dry-run}
    OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-http://jaeger:4318}
    OTEL_EXPORTER_OTLP_PROTOCOL: http/protobuf
    # Jaeger takes traces only; /metrics has the metrics
    OTEL_METRICS_EXPORTER: ${OTEL_METRICS_EXPORTER:-none}
    # set it to false together with the profile jaeger
    OTEL_SDK_DISABLED: ${OTEL_SDK_DISABLED:-true}
  healthcheck:
    # the image has neither a shell nor a client for HTTP
    test: [CMD, /usr/local/bin/trimtab, health, --http, "127.0.0.1:8480"]
    interval: 10s
    timeout: 5s
    retries: 6
    start_period: 20s
  depends_on:
    nats:
      condition: service_healthy

x-pulsar: &pulsar
  image: apachepulsar/pulsar:4.2.4
  restart: unless-stopped
  profiles: [pulsar]

x-hedwig: &hedwig
  image: trimtab-hedwig:4.3.2
  build:
    context: ./deploy/hedwig
    dockerfile: Containerfile
  restart: unless-stopped
  profiles: [hedwig]
  environment: &hedwig-environment
    ZOOKEEPER: hedwig-zookeeper:2181
    REGION: try

services:
  nats:
    image: nats:2.15.3-alpine
    command: ["-c", "/etc/nats/nats.conf"]
    restart: unless-stopped
    configs:
      - source: nats
        target: /etc/nats/nats.conf
    volumes:
      - nats:/data
    ports:
      - "127.0.0.1:4222:4222"
      - "127.0.0.1:8222:8222"
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8222/healthz"]
      interval: 5s
      timeout: 3s
      retries: 12

  # all roles in one process
  trimtab:
    <<: *trimtab
    command: ["run"]
    volumes:
      - audit:/var/lib/trimtab

  # one process a role, as in production; scale decider and executor as you like
  scanner:
    <<: *trimtab
    profiles: [roles]
    command: ["scanner"]
  decider:
    <<: *trimtab
    profiles: [roles]
    command: ["decider"]
    secrets: [decider.seed]
    environment:
      <<: *trimtab-environment
      TRIMTAB_KEYS__SEED_FILE: /run/secrets/decider.seed
  executor:
    <<: *trimtab
    profiles: [roles]
    command: ["executor"]
    secrets: [executor.seed]
    environment:
      <<: *trimtab-environment
      TRIMTAB_KEYS__SEED_FILE: /run/secrets/executor.seed
      TRIMTAB_KEYS__TRUSTED_DECIDERS: ${TRIMTAB_DECIDER_KEY:-}
    volumes:
      - executor:/var/lib/trimtab
  audit:
    <<: *trimtab
    profiles: [roles]
    command: ["audit", "run"]
    environment:
      <<: *trimtab-environment
      TRIMTAB_KEYS__TRUSTED_EXECUTORS: ${TRIMTAB_EXECUTOR_KEY:-}
    volumes:
      - audit:/var/lib/trimtab

  zookeeper:
    <<: *pulsar
    command:
      - sh
      - -c
      - |
        bin/apply-config-from-env.py conf/zookeeper.conf &&
        bin/generate-zookeeper-config.sh conf/zookeeper.conf &&
        exec bin/pulsar zookeeper
    environment:
      metadataStoreUrl: zk:zookeeper:2181
      PULSAR_MEM: -Xms128m -Xmx256m
    volumes:
      - zookeeper:/pulsar/data/zookeeper
    ports:
      - "127.0.0.1:2181:2181"
    healthcheck:
      test: ["CMD", "bin/pulsar-zookeeper-ruok.sh"]
      interval: 5s
      timeout: 5s
      retries: 24

  # runs once: the cluster's first metadata
  pulsar-init:
    <<: *pulsar
    restart: "no"
    command:
      - bin/pulsar
      - initialize-cluster-metadata
      - --cluster=try
      - --metadata-store=zk:zookeeper:2181
      - --configuration-metadata-store=zk:zookeeper:2181
      - --web-service-url=http://broker:8080
      - --broker-service-url=pulsar://broker:6650
    environment:
      PULSAR_MEM: -Xmx128m
    depends_on:
      zookeeper:
        condition: service_healthy

  bookkeeper:
    <<: *pulsar
    command: ["sh", "-c", "bin/apply-config-from-env.py conf/bookkeeper.conf && exec bin/pulsar bookie"]
    environment:
      metadataServiceUri: metadata-store:zk:zookeeper:2181
      bookieId: bookkeeper
      advertisedAddress: bookkeeper
      httpServerEnabled: "true"
      PULSAR_MEM: -Xms256m -Xmx512m -XX:MaxDirectMemorySize=256m
    volumes:
      - bookkeeper:/pulsar/data/bookkeeper
    healthcheck:
      test: ["CMD", "curl", "-fsS", "http://127.0.0.1:8000/heartbeat"]
      interval: 5s
      timeout: 5s
      retries: 24
    depends_on:
      zookeeper:
        condition: service_healthy
      pulsar-init:
        condition: service_completed_successfully

  broker:
    <<: *pulsar
    command: ["sh", "-c", "bin/apply-config-from-env.py conf/broker.conf && exec bin/pulsar broker"]
    environment:
      clusterName: try
      metadataStoreUrl: zk:zookeeper:2181
      configurationMetadataStoreUrl: zk:zookeeper:2181
      advertisedAddress: broker
      managedLedgerDefaultEnsembleSize: "1"
      managedLedgerDefaultWriteQuorum: "1"
      managedLedgerDefaultAckQuorum: "1"
      PULSAR_MEM: -Xms256m -Xmx512m -XX:MaxDirectMemorySize=256m
    ports:
      - "127.0.0.1:6650:6650"
      - "127.0.0.1:8080:8080"
    healthcheck:
      test: ["CMD", "curl", "-fsS", "http://127.0.0.1:8080/admin/v2/brokers/ready"]
      interval: 5s
      timeout: 5s
      retries: 36
    depends_on:
      bookkeeper:
        condition: service_healthy

  # Kafka, recovered before each start. Try it: write something, `docker compose kill -s KILL kafka`, then
  # `docker compose --profile kafka up` again, and look at `docker compose logs kafka-recover kafka`.

  # runs once: a volume that is new takes over the folder, and with it the owner, from the first image that is mounted on it
  kafka-volume:
    image: apache/kafka:4.4.0
    profiles: [kafka]
    restart: "no"
    network_mode: none
    entrypoint: ["true"]
    volumes:
      - kafka:/var/lib/kafka/data

  # runs to its end before the broker. Anything but success keeps the broker down until somebody has looked: what is refused
  # here, a broker would not start on either.
  kafka-recover:
    <<: *trimtab
    profiles: [kafka]
    restart: "no"
    # the broker's user; a limit that is reached leaves the rest to the next run, or to the broker
    user: "1000:1000"
    network_mode: none
    command: ["recover", "--properties", "/etc/kafka/server.properties", "--max-interval", "30m"]
    configs:
      - source: kafka
        target: /etc/kafka/server.properties
    environment:
      OTEL_SDK_DISABLED: "true"
    volumes:
      - kafka:/var/lib/kafka/data
    healthcheck:
      disable: true
    depends_on: !override
      kafka-volume:
        condition: service_completed_successfully

  kafka:
    image: apache/kafka:4.4.0
    profiles: [kafka]
    # not restarted by itself: each start goes through the recovery, which a restart policy would pass by
    restart: "no"
    environment:
      KAFKA_HEAP_OPTS: -Xms256m -Xmx512m
    configs:
      - source: kafka
        target: /mnt/shared/config/server.properties
    volumes:
      - kafka:/var/lib/kafka/data
    ports:
      - "127.0.0.1:9092:9092"
    healthcheck:
      test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "127.0.0.1:19092"]
      interval: 10s
      timeout: 10s
      retries: 18
    depends_on:
      kafka-recover:
        condition: service_completed_successfully

  jaeger:
    image: jaegertracing/jaeger:2.13.0
    profiles: [jaeger]
    restart: unless-stopped
    ports:
      - "127.0.0.1:16686:16686"
      - "127.0.0.1:4318:4318"
    # no health check: the image holds nothing to ask with, and nobody waits for it

  # Hedwig: one bookie and two hubs. Nobody publishes its image, so it is built from its jars.
  hedwig-zookeeper:
    <<: *hedwig
    command: ["zookeeper"]
    volumes:
      - hedwig-zookeeper:/var/lib/hedwig
    ports:
      - "127.0.0.1:2182:2181"
    healthcheck:
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/2181"]
      interval: 5s
      timeout: 5s
      retries: 24

  hedwig-bookie:
    <<: *hedwig
    command: ["bookie"]
    volumes:
      - hedwig-bookie:/var/lib/hedwig
    healthcheck:
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/3181"]
      interval: 5s
      timeout: 5s
      retries: 24
    depends_on:
      hedwig-zookeeper:
        condition: service_healthy

  hedwig-hub1:
    <<: *hedwig
    command: ["hub"]
    ports:
      - "127.0.0.1:4080:4080"
    healthcheck:
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/4080"]
      interval: 5s
      timeout: 5s
      retries: 24
    depends_on:
      hedwig-bookie:
        condition: service_healthy

  hedwig-hub2:
    <<: *hedwig
    command: ["hub"]
    healthcheck:
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/4080"]
      interval: 5s
      timeout: 5s
      retries: 24
    depends_on:
      hedwig-bookie:
        condition: service_healthy

  trimtab-hedwig:
    <<: *trimtab
    profiles: [hedwig]
    command: ["run"]
    configs:
      - source: trimtab-hedwig
        target: /etc/trimtab/trimtab.toml
    volumes:
      - trimtab-hedwig:/var/lib/trimtab
    depends_on:
      hedwig-hub1:
        condition: service_healthy
      hedwig-hub2:
        condition: service_healthy

configs:
  nats:
    content: |
      server_name: try
      http: 0.0.0.0:8222
      jetstream {
        store_dir: /data
        # an acknowledged event must survive a power failure; the server's own habit is to flush every two minutes
        sync_interval: always
      }
  trimtab:
    file: ./deploy/compose/trimtab.toml
  trimtab-hedwig:
    file: ./deploy/compose/hedwig.toml
  # one broker that is its own controller; read by the broker and by the recovery before it
  kafka:
    content: |
      process.roles=broker,controller
      node.id=1
      controller.quorum.voters=1@localhost:9093
      listeners=HOST://:9092,CONTROLLER://:9093,INSIDE://:19092
      advertised.listeners=HOST://localhost:9092,INSIDE://kafka:19092
      listener.security.protocol.map=HOST:PLAINTEXT,CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT
      controller.listener.names=CONTROLLER
      inter.broker.listener.name=INSIDE
      # below the mount point, so that what is cut can be kept beside it
      log.dirs=/var/lib/kafka/data/logs
      offsets.topic.replication.factor=1
      transaction.state.log.replication.factor=1
      transaction.state.log.min.isr=1
      share.coordinator.state.topic.replication.factor=1
      share.coordinator.state.topic.min.isr=1

secrets:
  decider.seed:
    file: ./deploy/compose/keys/decider.seed
  executor.seed:
    file: ./deploy/compose/keys/executor.seed

volumes:
  nats:
  audit:
  executor:
  zookeeper:
  bookkeeper:
  kafka:
  hedwig-zookeeper:
  hedwig-bookie:
  trimtab-hedwig:
