#!/usr/bin/env bash
# Starts Docker, with Compose. Runs in a box.
set -eu
# shellcheck source=/dev/null
. "$(dirname "$0")/functions.sh"

mkdir -p "$DOCKER_CONFIG/cli-plugins"
echo '{}' | tee "$DOCKER_CONFIG/config.json" >"$BOX/dockerd.json"
ln -s "$TOOLS/bin/docker-compose" "$DOCKER_CONFIG/cli-plugins"
daemon dockerd --config-file "$BOX/dockerd.json" --host "$DOCKER_HOST" --data-root "$BOX/docker" \
  --exec-opt native.cgroupdriver=cgroupfs
await 240 docker info
