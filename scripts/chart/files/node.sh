#!/usr/bin/env bash
# Starts the node of this pod.
set -eu

config=/etc/heliograph/config
settings=("$config/$POD_NAME.properties")
[ -z "$ZONE" ] || settings+=(--override "broker.rack=$ZONE")

if [ -e "$config/$POD_NAME.rebuild" ]; then
  # After a refusal the node starts as it was. It does not start from a half-finished rebuild.
  xargs heliograph rebuild-quorum "${settings[@]}" <"$config/$POD_NAME.rebuild" || true
fi

# A node with an empty volume joins the others. A new cluster needs three empty controllers.
exec heliograph server "${settings[@]}" --format --strict
