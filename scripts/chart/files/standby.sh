#!/usr/bin/env bash
# Applies the standby of the chart's values.
set -eu
trap 'exit 1' TERM

refused=3
attempts=4
mapfile -t options </etc/heliograph/config/standby.options

until error=$(heliograph kafka-topics --list --bootstrap-server "$BROKERS" \
  --command-config "$HELIOGRAPH_STANDBY_ON" 2>&1); do
  echo "Waiting for the nodes: $error"
  sleep 5
done

# Without Helm's --wait, nodes may be starting or restarting meanwhile.
for ((attempt = 1; ; attempt++)); do
  status=0
  heliograph standby create --unattended "${options[@]}" || status=$?
  ((status != 0 && status != refused && attempt < attempts)) || exit $status
  echo 'Trying again in 15 seconds.'
  sleep 15
done
