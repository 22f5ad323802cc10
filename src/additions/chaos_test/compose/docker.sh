#!/usr/bin/env bash
# Stands in for `docker` and `docker-compose` in the user's commands, so that those cannot reach
# the team's own project: its file, containers, networks and volumes. It is first on the PATH.
set -e
# A launcher such as npm may have put many directories before this one.
while [[ $PATH == *:* && $(type -P docker) -ef ${0%/*}/docker ]]; do PATH=${PATH#*:}; done
[ "${0##*/}" = docker ] || set -- compose "$@"
# A script may have set these again, for example from the team's .env file.
export COMPOSE_FILE=$HELIOGRAPH_COMPOSE_FILE COMPOSE_PROJECT_NAME=$HELIOGRAPH_COMPOSE_PROJECT_NAME
LABEL=com.docker.compose.project

# Sets `team` to the names under which the team's file runs, and `others` to all other containers.
survey() {
  [ -z "${team:-}" ] || return 0
  local format="{{.ID}}|{{.Label \"$LABEL\"}}|{{.Label \"$LABEL.config_files\"}}"
  local listing id project files
  listing=$(docker "${options[@]}" ps --all --no-trunc --format "$format")
  team=" $HELIOGRAPH_TEAM_PROJECT " others=()
  while IFS='|' read -r id project files; do
    [[ ! ${files%%,*} -ef $HELIOGRAPH_TEAM_FILE ]] || team+="$project "
    [[ -n $project && $team == *" $project "* ]] || others+=("$id")
  done <<<"$listing"
}

# Takes a kind of object, and a word that may be the name or the id of one.
refuse_if_of_team() {
  local labels=.Labels project
  [ "$1" != container ] || labels=.Config.Labels
  local format="{{index $labels \"$LABEL\"}}"
  project=$(docker "${options[@]}" "$1" inspect --format "$format" -- "$2" 2>/dev/null) || true
  [[ -n $project && $project != "$COMPOSE_PROJECT_NAME" ]] || return 0
  survey
  if [[ $team == *" $project "* ]]; then
    local advice="use docker compose and its service"
    [ "$1" != network ] || advice="use the network \"\$COMPOSE_PROJECT_NAME\""
    echo "$2 is your own $1, not the test's: $advice" >&2
    exit 125
  fi
}

# Takes a kind of object, and the arguments of a command.
check_operands() {
  local kind=$1 previous='' word
  for word in "${@:2}"; do
    # The 0 in `stop -t 0` could be taken for the beginning of an id.
    [[ $word == -* || $previous == -* && $word =~ ^[0-9]{1,6}$ ]] ||
      refuse_if_of_team "$kind" "${word%%:*}"
    previous=$word
  done
}

# Takes an option with which a new container could join something, and its value.
check_option() {
  case $1=$2 in
    --net=container:* | --network=container:* | --pid=container:* | --ipc=container:*)
      refuse_if_of_team container "${2#*:}" ;;
    --net=* | --network=*) local name=${2#*name=} && refuse_if_of_team network "${name%%,*}" ;;
    --volumes-from=* | --link=*) refuse_if_of_team container "${2%%:*}" ;;
    -v=* | --volume=*) refuse_if_of_team volume "${2%%:*}" ;;
    --mount=*)
      [[ ! $2 =~ (source|src)=([^,]+) ]] || refuse_if_of_team volume "${BASH_REMATCH[2]}" ;;
  esac
}

# Docker's own options come before its command.
options=()
while [[ ${1:-} == -* ]]; do
  case $1 in
    -c | --context | -H | --host | --config | -l | --log-level) options+=("$1" "$2") && shift 2 ;;
    *) options+=("$1") && shift ;;
  esac
done
kept=("${options[@]}")
[ "${1:-}" != container ] || { kept+=("$1") && shift; }
command=${1:-}
kept+=("${@:1:1}") && shift $(($# > 0))

case "$command ${1:-}" in
  "prune "* | "network prune" | "system prune" | "volume prune")
    echo "prune could remove parts of your own project: use docker compose rm" >&2
    exit 125
    ;;
esac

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
    refuse_if_of_team container "${1:-}"
    ;;
  run | create)
    previous=''
    for word; do
      check_option "$previous" "$word"
      [[ $word != --*=* ]] || check_option "${word%%=*}" "${word#*=}"
      previous=$word
    done
    ;;
  ps | ls | list)
    # Docker cannot exclude a label. It lists a container that matches any of several ids.
    if [[ ! " $* " =~ [\ =]id= ]]; then
      survey
      for id in "${others[@]}"; do kept+=("--filter=id=$id"); done
    fi
    ;;
  network) check_operands network "${@:2}"; check_operands container "${@:3}" ;;
  volume) check_operands volume "${@:2}" ;;
  build | image | images | pull) ;;
  *) check_operands container "$@" ;;
esac
exec docker "${kept[@]}" "$@"
