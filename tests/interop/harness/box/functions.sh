#!/usr/bin/env bash
# The functions that the scripts of a box share.
set -eu

# daemon PROGRAM ARGUMENT…: runs until the box ends.
daemon() {
  setsid "$@" >"$BOX/log/$1.log" 2>&1 </dev/null &
}

# await SECONDS COMMAND…
await() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $end ]; then
      echo "gave up waiting for: $*" >&2
      tail -n 10 "$BOX"/log/* >&2
      exit 1
    fi
    sleep 1
  done
}
