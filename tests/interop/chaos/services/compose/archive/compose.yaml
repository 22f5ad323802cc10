# An application whose addresses are all inside its image, and the servers that it calls.
services:
  kafka:
    image: apache/kafka:4.0.0
    ports: ["9092:9092"]
    environment:
      KAFKA_LISTENERS: INSIDE://:19094,OUTSIDE://:9092,CONTROLLER://:9093

  panda:
    image: redpandadata/redpanda:v24.2.1
    command: redpanda start

  store:
    build: .
    command: serve 9000 9001 9002
    restart: always
    ports: ["19000:9000", "9001:9001", "9001:9001/udp"]
    networks:
      default:
        aliases: [files]

  audit:
    build: .
    command: serve 80 81
    ports: ["7000-7001:80-81", "7001:81/udp"]

  archive:
    build: .
    command: archive
    environment: [BROKERS, CALLS]
    extra_hosts: ["host.docker.internal:host-gateway", "laptop:host-gateway"]
    depends_on: [kafka, panda, store, audit]
