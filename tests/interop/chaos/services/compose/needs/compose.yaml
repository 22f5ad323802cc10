# A project of which the application needs only a part. Its database starts slowly, and nothing
# but the wait for Kafka's health check keeps the job for its tables from running too early.
services:
  kafka:
    image: apache/kafka:4.0.0
    healthcheck: {test: kafka-topics.sh --list}

  topics:
    image: apache/kafka:4.0.0
    command: kafka-topics.sh --create --topic orders
    depends_on: [kafka]

  db:
    image: postgres:17
    command: sh -c "sleep 5 && exec /bin/start"
    volumes: ["../init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]

  tables:
    image: postgres:17
    command: psql -h db -U postgres -c "CREATE TABLE refunds ()"
    depends_on: {kafka: {condition: service_healthy}}

  pricing:
    image: python:3-slim
    profiles: [backend]
    volumes: ["../service.py:/service.py:ro"]
    command: python /service.py forward orders priced
    environment: [BROKERS=kafka:9092]
    depends_on: {tables: {condition: service_completed_successfully}}

  # It fails unless the service prices runs, whose name its settings hide.
  quoting:
    image: python:3-slim
    volumes: ["../service.py:/service.py:ro"]
    command: sh -c "nc $$(echo secirp | rev) 80 </dev/null && exec python /service.py forward a b"
    environment: [BROKERS=kafka:9092]

  prices:
    image: python:3-slim
    command: python -m http.server 80
    expose: ["80"]

  crashing:
    image: python:3-slim
    command: sh -c "exit 3"

  traefik:
    image: traefik:3
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    network_mode: host
