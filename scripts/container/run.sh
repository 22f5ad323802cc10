#!/usr/bin/env bash
# The image's command, at the paths where other Kafka images have theirs. Takes the options of
# `heliograph server`, such as --check.
set -eu

exec heliograph server --container --ready-file /tmp/heliograph-ready.json "$@"
