# A broker, a schema registry and the console, with the content of development/kafka.yaml.
#
#   docker compose -f scripts/container/development.yaml up
#
#                    From this machine       From other services
#   Kafka            localhost:9092          kafka:19092
#   Schema registry  http://localhost:8081   http://kafka:8081
#
# The log has the console's address, with its token.
# `heliograph guide container` explains how to build the image.
name: heliograph-development

services:
  kafka:
    image: heliograph:latest
    pull_policy: never
    hostname: kafka  # the name that other services use
    command: heliograph-dev --file /config/kafka.yaml
    tty: true  # only a terminal is shown the console's token
    ports:
      - 127.0.0.1:9092-9094:9092-9094  # enough for three nodes
      - 127.0.0.1:8081:8081
      - 127.0.0.1:9280:9280
    volumes:
      - ./development:/config:ro
      - data:/var/lib/kafka/data
    environment:
      KAFKA_CONSOLE_TOKEN:  # from your environment, or else a new one at each start

volumes:
  data:
