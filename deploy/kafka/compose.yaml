# A Kafka broker whose log directory is recovered before each start, including those of its restart policy.
# See docs/kafka-start.md.
#
#   docker compose -f deploy/kafka/compose.yaml up
name: kafka

services:
  # Copies the static binary to a volume, and exits.
  copy-trimtab:
    image: trimtab
    build:
      context: ../..
      dockerfile: Containerfile
    restart: "no"
    network_mode: none
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    command: ["recover", "--copy-binary", "/var/lib/trimtab/trimtab"]
    volumes:
      # A new volume takes its owner from this directory of the image, so the image's user can write to it.
      - trimtab-binary:/var/lib/trimtab

  kafka:
    image: apache/kafka:4.4.0
    restart: unless-stopped
    command:
      - /opt/trimtab/trimtab
      - recover
      # The image generates /opt/kafka/config/server.properties from this file, but only after the recovery.
      - --properties=/mnt/shared/config/server.properties
      - --max-interval=30m
      - --exec
      # The image's own command.
      - /etc/kafka/docker/run
    # A broker that is killed during its shutdown needs a recovery.
    stop_grace_period: 2m
    environment:
      KAFKA_HEAP_OPTS: -Xms256m -Xmx512m
    configs:
      - source: kafka
        target: /mnt/shared/config/server.properties
    volumes:
      - kafka:/var/lib/kafka/data
      - trimtab-binary:/opt/trimtab:ro
    ports:
      - "127.0.0.1:9092:9092"
    healthcheck:
      test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "127.0.0.1:19092"]
      interval: 10s
      timeout: 10s
      retries: 18
      # --max-interval, and as long again for the broker.
      start_period: 1h
    depends_on:
      copy-trimtab:
        condition: service_completed_successfully

configs:
  kafka:
    file: ./server.properties

volumes:
  kafka:
  trimtab-binary:
