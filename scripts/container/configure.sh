#!/usr/bin/env bash
# Writes the settings where Confluent's image has them. Testcontainers and compose files append a
# command to this file, which formats the storage with those settings to add SCRAM users.
set -e
# shellcheck source=/dev/null
. /etc/confluent/docker/bash-config

heliograph server --container --write-settings /etc/kafka/kafka.properties
