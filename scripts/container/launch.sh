#!/usr/bin/env bash
# Starts the node from the file that configure.sh writes, which scripts may have changed since.
set -e
# shellcheck source=/dev/null
. /etc/confluent/docker/bash-config

settings=/etc/kafka/kafka.properties
[ -e "$settings" ] || exec /etc/kafka/docker/run "$@"
exec /opt/kafka/bin/kafka-server-start.sh "$settings" --format "$@"
