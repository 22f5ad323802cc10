#!/usr/bin/env bash
# Testcontainers' modules for Confluent's image append a command to this file that formats the
# storage. The server does that itself, so the script ends before that command.
set -eu

if grep -q '^kafka-storage .*--add-scram' "$0"; then
  echo 'configure: --add-scram is not supported here: add the user with kafka-configs' >&2
  exit 1
fi
exit 0
