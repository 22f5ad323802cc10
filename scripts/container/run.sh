#!/usr/bin/env bash
# The image's command, at the paths where other Kafka images have theirs. Takes the options of
# `heliograph server`, such as --check. It formats an empty volume, as those images do.
set -eu

exec heliograph server --container --format --ready-file /tmp/heliograph-ready.json "$@"
