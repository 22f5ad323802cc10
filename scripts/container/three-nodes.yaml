# Three nodes: localhost:9092 to 9094 from this machine, kafka-1:19092 to kafka-3:19092 from other
# services. Any one of them may fail.
#
#   docker compose -f scripts/container/three-nodes.yaml up --wait
#
# If you export KAFKA_CONSOLE_TOKEN first, their consoles are at http://localhost:9404 to 9406.
# `heliograph guide container` explains how to build the image.
name: heliograph-three-nodes

x-image: &image
  image: heliograph:latest
  pull_policy: never

x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: HOST://:9092,INTERNAL://:19092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_CONSOLE_TOKEN:  # from your environment, if it is set there

services:
  kafka-1:
    <<: *image
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9404:9404
    volumes:
      - data-1:/var/lib/kafka/data
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,INTERNAL://kafka-1:19092

  kafka-2:
    <<: *image
    ports:
      - 127.0.0.1:9093:9092
      - 127.0.0.1:9405:9404
    volumes:
      - data-2:/var/lib/kafka/data
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9093,INTERNAL://kafka-2:19092

  kafka-3:
    <<: *image
    ports:
      - 127.0.0.1:9094:9092
      - 127.0.0.1:9406:9404
    volumes:
      - data-3:/var/lib/kafka/data
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9094,INTERNAL://kafka-3:19092

volumes:
  data-1:
  data-2:
  data-3:
