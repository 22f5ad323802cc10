#!/usr/bin/env bash
# The image's command, at the path where apache/kafka has its own. Takes the options of
# `heliograph server`, such as --check. Set-ups append to the files that it reads, or replace them.
set -e

# shellcheck disable=SC2034 # For configureDefaults.
node_chooses_id=true
for hook in bash-config configureDefaults configure; do
  # shellcheck source=/dev/null
  . "/etc/kafka/docker/$hook"
done
exec bash /etc/kafka/docker/launch "$@"
