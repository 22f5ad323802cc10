# Two clusters of one node. The standby (localhost:9192) mirrors the topics of the primary
# (localhost:9092), also those that are created later.
#
#   docker compose -f scripts/container/mirrored-pair.yaml up --detach
#
# If you export KAFKA_CONSOLE_TOKEN first, the standby's console is at http://localhost:9405 and the
# primary's at 9404. `heliograph guide container` shows a failover.
name: heliograph-mirrored-pair

x-image: &image
  image: heliograph:latest
  pull_policy: never

# No CLUSTER_ID: a mirror needs two different ones, and each cluster picks its own.
x-settings: &settings
  KAFKA_NODE_ID: 1
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: HOST://:9092,INTERNAL://:19092,CONTROLLER://localhost:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
  KAFKA_CONSOLE_TOKEN:  # from your environment, if it is set there

services:
  primary:
    <<: *image
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9404:9404
    volumes:
      - primary:/var/lib/kafka/data
    environment:
      <<: *settings
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,INTERNAL://primary:19092

  standby:
    <<: *image
    ports:
      - 127.0.0.1:9192:9092
      - 127.0.0.1:9405:9404
    volumes:
      - standby:/var/lib/kafka/data
    environment:
      <<: *settings
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9192,INTERNAL://standby:19092

  # Creates the topic "orders" and the mirror, and exits. If the mirror exists it changes nothing,
  # so that a later `up` does not undo a failover.
  setup:
    <<: *image
    depends_on:
      primary:
        condition: service_healthy
      standby:
        condition: service_healthy
    healthcheck:
      disable: true
    command:
      - bash
      - -ec
      - |
        mirrors() { kafka-mirrors --bootstrap-server standby:19092 "$$@"; }
        mirrors --list >/tmp/mirrors
        if grep -q '^from-primary ' /tmp/mirrors; then exit 0; fi
        kafka-topics --bootstrap-server primary:19092 --create --if-not-exists \
          --topic orders --partitions 3
        echo bootstrap.servers=primary:19092 >/tmp/source.properties
        mirrors --create --mirror from-primary --mirror-config /tmp/source.properties
        mirrors --start --mirror from-primary --topics '.*' --wait

volumes:
  primary:
  standby:
