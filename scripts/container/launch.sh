#!/usr/bin/env bash
# Starts the node from the file that configure.sh writes, which scripts may have changed since.
set -eu

settings=/etc/kafka/kafka.properties
[ -e "$settings" ] || exec /etc/kafka/docker/run "$@"
# As in Confluent's image, the id that a script has formatted the storage with takes precedence.
if kafka-storage info --config "$settings" >/dev/null 2>&1; then
  unset CLUSTER_ID KAFKA_CLUSTER_ID KAFKA_KRAFT_CLUSTER_ID
fi
exec /etc/kafka/docker/run "$settings" "$@"
