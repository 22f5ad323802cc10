#!/usr/bin/env bash
# Does the work of the Java classes with which start scripts set up and run a node.
set -eu

mounted=/mnt/shared/config

fail() {
  printf '%s\n' "$@" >&2
  exit 1
}

# Writes the settings to server.properties in --final-configs-dir, and formats empty storage.
set_up() {
  usage='usage: kafka.docker.KafkaDockerWrapper setup --final-configs-dir DIRECTORY'
  [ "${1:-}" = setup ] || fail "$usage"
  shift
  file=
  while [ $# -ge 2 ]; do
    case $1 in
      -F | --final-configs-dir) file=$2/server.properties ;;
      -D | --default-configs-dir | -M | --mounted-configs-dir)
        if [ "${2%/}" != $mounted ] && [ -e "$2/server.properties" ]; then
          fail "$2/server.properties would not be read: move it to $mounted"
        fi
        ;;
      *) fail "$usage" ;;
    esac
    shift 2
  done
  if [ $# -gt 0 ] || [ -z "$file" ]; then fail "$usage"; fi

  # Scripts delete Kafka's default directory by name, to format it again with SCRAM users.
  if [ -z "${KAFKA_LOG_DIRS:-}${KAFKA_LOG_DIR:-}${KAFKA_CFG_LOG_DIRS:-}${KAFKA_CFG_LOG_DIR:-}" ] &&
    ! grep -Eqs '^\s*log\.dirs?[ =:]' $mounted/server.properties &&
    ! [ -e /var/lib/kafka/data/meta.properties ]; then
    export KAFKA_LOG_DIRS=/tmp/kafka-logs
  fi
  # Everyone can read the sample that is there, but the settings may hold passwords.
  [ "$file" != /opt/kafka/config/server.properties ] || rm -f "$file"
  heliograph server --container --write-settings "$file"
  # shellcheck source=/dev/null
  . /etc/kafka/docker/configureDefaults
  kafka-storage format --ignore-formatted --cluster-id "$CLUSTER_ID" --config "$file"
}

[ $# -gt 0 ] || fail 'usage: kafka-run-class.sh CLASS [ARGUMENT]...'
class=$1
shift
case $class in
  kafka.docker.KafkaDockerWrapper) set_up "$@" ;;
  kafka.Kafka) exec /opt/kafka/bin/kafka-server-start.sh "$@" ;;
  kafka.tools.StorageTool) exec kafka-storage "$@" ;;
  *) fail "cannot run $class: this image has no Java." "'heliograph --help' lists its tools." ;;
esac
