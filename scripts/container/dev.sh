#!/usr/bin/env bash
# The image's command heliograph-dev. It runs `heliograph dev` with the given options, and with
# defaults by which the host and other containers reach the brokers, the registry and the console.
set -euo pipefail

options=("$@")

# default OPTION VALUE: adds an option, unless the user has given it.
default() {
  local given
  for given in "${options[@]}"; do
    [ "${given%%=*}" != "$1" ] || return 0
  done
  options+=("$1" "$2")
}

default --listen 0.0.0.0
default --advertise localhost
default --container-listener "$HOSTNAME:19092"
default --http-port 9280
default --dir /var/lib/kafka/data

for name in "${!KAFKA_@}" "${!CLUSTER_ID@}"; do
  if [ "$name" != KAFKA_CONSOLE_TOKEN ]; then
    echo "heliograph-dev ignores $name: it takes its settings from --file and --override" >&2
  fi
done

# Without a token, the HTTP port would stay on the container's own loopback.
token=${KAFKA_CONSOLE_TOKEN:-$(cat /proc/sys/kernel/random/uuid)}
exec heliograph dev --ready-file /tmp/heliograph-ready.json \
  --override "chaos.token=$token" --override "console.token=$token" "${options[@]}"
