#!/usr/bin/env bash
# Stands in for `docker` and `docker-compose` in the user's commands, so that those cannot reach
# the team's own project by naming its file or its containers. It is first on the PATH.
set -e
PATH=${PATH#*:}
[ "${0##*/}" = docker ] || set -- compose "$@"
# A script may have set these again, for example from the team's .env file.
export COMPOSE_FILE=$HELIOGRAPH_COMPOSE_FILE COMPOSE_PROJECT_NAME=$HELIOGRAPH_COMPOSE_PROJECT_NAME

refuse_team_container() {
  if [[ -n $1 && " $HELIOGRAPH_TEAM_CONTAINERS " == *" $1 "* ]]; then
    echo "$1 is your own container, not the test's: use docker compose and its service" >&2
    exit 125
  fi
}

# Docker's own options come before its command.
kept=()
while [[ ${1:-} == -* || ${1:-} == container ]]; do
  case $1 in
    -c | --context | -H | --host | --config | -l | --log-level) kept+=("$1" "$2") && shift 2 ;;
    *) kept+=("$1") && shift ;;
  esac
done
command=${1:-}
kept+=("${@:1:1}") && shift $(($# > 0))

case $command in
  compose)
    while [[ ${1:-} == -* ]]; do
      case $1 in
        -f | --file | -p | --project-name | --project-directory) shift 2 ;;
        --env-file | --profile) shift 2 ;;
        -f* | --file=* | -p* | --project-*=* | --env-file=* | --profile=*) shift ;;
        --ansi | --progress | --parallel) kept+=("$1" "$2") && shift 2 ;;
        *) kept+=("$1") && shift ;;
      esac
    done
    ;;
  exec)
    # Only the first operand is a container. A user or a database may have the same name.
    while [[ ${1:-} == -* ]]; do
      case $1 in
        -[euw] | -i[euw] | -it[euw] | -ti[euw]) kept+=("$1" "$2") && shift 2 ;;
        --env | --env-file | --user | --workdir | --detach-keys) kept+=("$1" "$2") && shift 2 ;;
        *) kept+=("$1") && shift ;;
      esac
    done
    refuse_team_container "${1:-}"
    ;;
  run)
    [[ ! " $* " =~ \ --volumes-from[=\ ]([^ :]+) ]] || refuse_team_container "${BASH_REMATCH[1]}"
    ;;
  *) for word; do refuse_team_container "${word%%:*}"; done ;;
esac
exec docker "${kept[@]}" "$@"
