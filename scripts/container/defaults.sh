#!/usr/bin/env bash
# Scripts that format the storage source this file to get a CLUSTER_ID. That must be the same on
# every node and at every start, so by default it is the fixed one of apache/kafka.
if [ -z "${CLUSTER_ID:-}${node_chooses_id:-}" ]; then
  export CLUSTER_ID="${KAFKA_KRAFT_CLUSTER_ID:-${KAFKA_CLUSTER_ID:-5L6g3nShT-eMCtK--X86sw}}"
  echo "Using the cluster id $CLUSTER_ID: set CLUSTER_ID to choose another." >&2
fi
