#!/usr/bin/env bash
# Starts a node from a properties file, with the image's ready line and health check.
set -eu

case ${1:-} in
  '' | -daemon)
    echo 'usage: kafka-server-start.sh FILE [--format] [--override KEY=VALUE]...' >&2
    echo 'Instead of -daemon, end the command with &.' >&2
    exit 1
    ;;
esac
# As in Kafka, the id that a script has formatted the storage with takes precedence.
if kafka-storage info --config "$1" >/dev/null 2>&1; then
  unset CLUSTER_ID KAFKA_CLUSTER_ID KAFKA_KRAFT_CLUSTER_ID
fi
# If another node already runs in this container, the health check stays with that one.
heliograph-health >/dev/null 2>&1 || set -- "$@" --ready-file /tmp/heliograph-ready.json
exec heliograph server --container "$@"
