#!/usr/bin/env bash
# Stores the passwords of the mounted Secret in the cluster, and again whenever they change. It
# connects with the nodes' certificate, so it needs no password itself.
set -euo pipefail
trap 'exit 0' TERM

# store USER PASSWORD
store() {
  local escaped=${2//\\/\\\\}
  printf 'SCRAM-SHA-%s=[password=%s]\n' 256 "$escaped" 512 "$escaped" |
    heliograph kafka-configs --alter --user "$1" --add-config-file /dev/stdin \
      --bootstrap-server "$BROKERS" --command-config /etc/heliograph/config/logins.properties
}

declare -A stored
while true; do
  for file in /etc/heliograph/logins/*; do
    user=${file##*/}
    password=$(cat "$file") || continue
    [ "${stored[$user]:-}" != "$password" ] || continue
    if store "$user" "$password"; then
      stored[$user]=$password
    else
      echo "The password of $user is not stored yet. Trying again." >&2
    fi
  done
  sleep 5 &
  wait
done
