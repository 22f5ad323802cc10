#!/usr/bin/env bash
# Starts the node. It formats an empty volume, as other Kafka images do.
set -e

if [ -e /etc/kafka/docker/server.properties ]; then
  echo '/etc/kafka/docker/server.properties is ignored: move it to /mnt/shared/config' >&2
fi
exec heliograph server --container --format --ready-file /tmp/heliograph-ready.json "$@"
