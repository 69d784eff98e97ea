# trimtab and its target systems, for evaluation on one machine.
#
#   docker compose up                                     NATS and one trimtab process in dry-run mode
#   docker compose --profile roles up --scale trimtab=0   one process per role instead
#   docker compose --profile pulsar up                    adds a Pulsar cluster to scan
#   docker compose --profile kafka up                     adds a Kafka broker, with recovery before each start
#   docker compose --profile hedwig up                    adds a Hedwig region with two hubs, and a trimtab for it
#   docker compose --profile jaeger up                    adds Jaeger for traces, at http://localhost:16686
#
# trimtab executes no action unless you set TRIMTAB_MODE=apply. NATS and Pulsar run without authentication, so ports are
# published on loopback only.
#
# The roles profile needs two signing keys; create them with `trimtab keys new`. Put the seeds in
# deploy/compose/keys/decider.seed and executor.seed (never commit them), and the public keys in TRIMTAB_DECIDER_KEY and
# TRIMTAB_EXECUTOR_KEY.
name: trimtab

x-trimtab: &trimtab
  image: trimtab
  build:
    context: .
    dockerfile: Containerfile
  restart: unless-stopped
  read_only: true
  # Plans and ledger surveys are spooled to /tmp.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Longer than a worker's 30 s shutdown.
  stop_grace_period: 40s
  configs:
    - source: trimtab
      target: /etc/trimtab/trimtab.toml
  environment: &trimtab-environment
    TRIMTAB_CONFIG: /etc/trimtab/trimtab.toml
    TRIMTAB_MODE: ${TRIMTAB_MODE:-dry-run}
    OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-http://jaeger:4318}
    OTEL_EXPORTER_OTLP_PROTOCOL: http/protobuf
    # Jaeger accepts only traces. Metrics are served on /metrics.
    OTEL_METRICS_EXPORTER: ${OTEL_METRICS_EXPORTER:-none}
    # Set to false when you use the jaeger profile.
    OTEL_SDK_DISABLED: ${OTEL_SDK_DISABLED:-true}
  healthcheck:
    # The image has no shell or HTTP client.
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

  # All roles in one process.
  trimtab:
    <<: *trimtab
    command: ["run"]
    volumes:
      - audit:/var/lib/trimtab

  # One process per role, as in production. The decider and executor can be scaled.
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

  # Runs once to initialise the cluster's metadata.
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

  # Kafka, with recovery before each start. To try it, produce some records and run:
  #   docker compose kill -s KILL kafka
  #   docker compose --profile kafka up
  #   docker compose logs kafka
  copy-trimtab:
    extends: { file: deploy/kafka/compose.yaml, service: copy-trimtab }
    profiles: [kafka]

  kafka:
    extends: { file: deploy/kafka/compose.yaml, service: kafka }
    profiles: [kafka]

  jaeger:
    image: jaegertracing/jaeger:2.13.0
    profiles: [jaeger]
    restart: unless-stopped
    ports:
      - "127.0.0.1:16686:16686"
      - "127.0.0.1:4318:4318"
    # No health check: the image has no client for one, and no service depends on Jaeger.

  # Hedwig with one bookie and two hubs. There is no published image, so it is built from the jars.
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
        # Acknowledged events must survive a power failure. By default, the server syncs every 2 minutes.
        sync_interval: always
      }
  trimtab:
    file: ./deploy/compose/trimtab.toml
  trimtab-hedwig:
    file: ./deploy/compose/hedwig.toml
  kafka:
    file: ./deploy/kafka/server.properties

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
  trimtab-binary:
  hedwig-zookeeper:
  hedwig-bookie:
  trimtab-hedwig:
