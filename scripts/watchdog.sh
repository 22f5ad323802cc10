#!/usr/bin/env bash
# Runs tests, and ends them if they print nothing for so many seconds. It then names the Rust tests
# that had not finished; pytest and JUnit name theirs, with their own timeouts. Only silence
# counts, so a slow machine may take as long as it needs. Compile the tests first.
#
#   scripts/watchdog.sh SECONDS COMMAND…    with 0 seconds, there is no timeout
#
# Exit codes: 124 after the timeout; otherwise that of the command.
set -uo pipefail

timeout_s=$1
shift
log=$(mktemp)
trap 'rm -f "$log"' EXIT

# With several threads, Rust's test runner reports a test that takes over a minute. With one
# thread, it prints the name when the test starts, and completes the line when it ends.
name_unfinished_tests() {
  awk '$1 != "test" { next }
    / has been running for / || $NF == "..." { running[$2]; next }
    { delete running[$2] }
    END { for (name in running) print "FAILED " name ": the test hangs" }' "$log"
}

# Gives the command and all its children 20 s to shut down, and then kills those that are left.
end_job() {
  kill "$job"
  for _ in {1..100}; do
    kill -0 -- "-$job" 2>/dev/null || break
    sleep 0.2
  done
  kill -KILL -- "-$job" 2>/dev/null
  cat <&3
}

# Each `cat` of this descriptor prints what is new in the log.
exec 3<"$log"
# `timeout` has no limit here. It leads a process group, to which it passes signals on. It also
# restores SIGINT, which the shell disables for background commands.
timeout 0 "$@" </dev/null >"$log" 2>&1 &
job=$!
trap 'end_job; exit 130' TERM INT HUP

size=0
last_output=$SECONDS
while kill -0 "$job" 2>/dev/null; do
  cat <&3
  previous_size=$size
  size=$(wc -c <"$log")
  [ "$size" -eq "$previous_size" ] || last_output=$SECONDS
  if ((timeout_s > 0 && SECONDS - last_output > timeout_s)); then
    printf '\nerror: no output for %d s from: %s\n' "$timeout_s" "$*"
    name_unfinished_tests
    end_job
    exit 124
  fi
  # Each round starts three processes, so only a command's first seconds are watched closely.
  if ((SECONDS < 5)); then sleep 0.2; else sleep 2; fi
done
cat <&3
wait "$job"
