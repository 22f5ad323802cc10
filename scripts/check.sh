#!/usr/bin/env bash
# The gate: runs every check, cheap steps first. Changes no file that git tracks; installs what the
# machine lacks. Each step has a time limit and a log in target/gate.
#
#   scripts/check.sh            everything; about half an hour on two cores from a clean checkout
#   scripts/check.sh --quick    debug builds, and only the interop tests marked quick
#   scripts/check.sh --long     only the tests too slow for the gate, some two hours: those marked
#                               long in pytest, those ignored in Rust with a reason that begins
#                               "long:", and those of Kafka's own tests that are not in the gate
#   scripts/check.sh STEP…      only these steps of the gate, or of --long
set -uo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
export CARGO_TERM_COLOR=never CI=true
unset UPDATE_GOLDEN
export PATH="$PATH:$HOME/.cargo/bin"

quick=
long=
case "${1:-}" in
  --quick) quick=yes; shift ;;
  --long) long=yes; shift ;;
  --help | -h) sed -n '2,11s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit 0 ;;
esac
only=("$@")
logs="$root/target/gate"
mkdir -p "$logs"
passed=0
skipped=0
failed=0
# Exit code of a step that cannot run here. Its last line of output says why.
SKIPPED=77

wanted() {
  [ ${#only[@]} -eq 0 ] && return 0
  local name
  for name in "${only[@]}"; do [ "$name" = "$1" ] && return 0; done
  return 1
}

# step NAME LIMIT COMMAND…: runs one step, unless an earlier one has failed.
step() {
  local name=$1 limit=$2 started=$SECONDS status=0
  shift 2
  wanted "$name" || return 0
  [ "$failed" -gt 0 ] && return 0
  printf '%-8s ' "$name"
  timeout -k 20 "$limit" "$@" >"$logs/$name.log" 2>&1 || status=$?
  if [ "$status" -eq 0 ]; then
    passed=$((passed + 1))
    printf 'ok    %4d s   %s\n' "$((SECONDS - started))" "$(counts "$logs/$name.log")"
    return 0
  fi
  if [ "$status" -eq "$SKIPPED" ]; then
    skipped=$((skipped + 1))
    tail -n 1 "$logs/$name.log"
    return 0
  fi
  failed=$((failed + 1))
  printf 'FAILED after %d s' "$((SECONDS - started))"
  [ "$status" -ge 124 ] && printf ' (limit: %d s)' "$limit"
  printf ', full log in %s\n' "target/gate/$name.log"
  summary "$logs/$name.log"
}

# Counts the tests in a log of cargo or pytest, and those that passed only when rerun.
counts() {
  awk '/^test result:/ { n += $4; next } / passed/ && / in [0-9.]+s/ { for (i = 2; i <= NF; i++)
    if ($i ~ /^passed/) n += $(i - 1) } /^only client timing failed:/ { again += $NF }
    END { if (n) printf "%d tests", n; if (again) printf ", %d of them only when rerun", again }' \
    "$1"
}

# Summarises a failed step: the failures by name, and the end of its log.
summary() {
  grep -E '^(test .* FAILED|FAILED |error(\[|:)|thread .* panicked|E   )' "$1" | head -40
  echo '...'
  tail -n 60 "$1"
}

# All of these steps compile with the fail points, so that they share one build.
tidy() {
  cargo test --locked -q --features failpoints --test tidy
}

unit() {
  cargo test --workspace --exclude heliograph --features failpoints --locked -q &&
    cargo test -p heliograph --features failpoints --lib --locked -q &&
    cargo test -p heliograph --features failpoints --doc --locked -q
}

ring() {
  cargo test --locked --test "$1" --features failpoints
}

# Runs Rust's long tests, found by the reason why they are ignored.
long_ring() {
  local names
  names=$(git ls-files --cached --others --exclude-standard '*.rs' | xargs awk '
    /#\[ignore = "long:/ { ignored = 1 }
    ignored && match($0, /fn [a-z0-9_]+/) {
      print substr($0, RSTART + 3, RLENGTH - 3)
      ignored = 0
    }')
  if [ -z "$names" ]; then
    echo 'skipped: no Rust test is ignored with a reason that begins "long:"'
    return "$SKIPPED"
  fi
  # shellcheck disable=SC2086
  cargo test --workspace --features failpoints --locked -- --ignored $names
}

documentation() {
  RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked -q
}

# Builds a binary with the fail points, beside the release: in it, tests crash a node inside
# a single step. `cargo test` shares the build of the steps it and sim; `cargo build` would
# compile all dependencies again, without the features that only tests need.
build_failpoints() {
  export HELIOGRAPH_FAILPOINTS_BIN="$root/target/gate/heliograph-failpoints"
  cargo test --locked -q --features failpoints --test it --no-run &&
    cp "${CARGO_TARGET_DIR:-$root/target}/debug/heliograph" "$HELIOGRAPH_FAILPOINTS_BIN"
}

# Apache Kafka's own tests.
kafka() {
  build_failpoints || return
  HELIOGRAPH_BIN="$HELIOGRAPH_FAILPOINTS_BIN" \
    "$root/.venv/bin/python" tests/interop/kafka_own.py ${long:+--long}
}

interop() {
  local marked=()
  build_failpoints || return
  if [ -n "$quick" ]; then
    marked=(-m quick)
    export HELIOGRAPH_BIN="$HELIOGRAPH_FAILPOINTS_BIN"
  else
    export INTEROP_SKIPS=fail
    cargo build --locked -q --release || return
    export HELIOGRAPH_BIN="${CARGO_TARGET_DIR:-$root/target}/release/heliograph"
  fi
  [ -n "$long" ] && marked=(--long)
  local suite=("$root/.venv/bin/pytest" tests/interop -o "cache_dir=$root/target/gate/pytest")
  local status=0
  # Tests mostly wait. Those of one file share clusters.
  "${suite[@]}" "${marked[@]}" -n 3 --dist loadfile || status=$?
  if [ -n "$long" ] && [ "$status" -eq 5 ]; then
    echo 'skipped: no test of tests/interop is marked long'
    return "$SKIPPED"
  fi
  # 10 (tests/interop/conftest.py): only tests marked client_timing failed, whose clients are known
  # to time out on a busy machine. They run once more, alone, and the step's line counts them. Any
  # other failure or error is final, and so is any skip in the full run.
  [ "$status" -eq 10 ] || return "$status"
  INTEROP_SKIPS= "${suite[@]}" "${marked[@]}" --last-failed
}

# tidy checks the licences too; this adds sources and duplicates. setup.sh installs cargo-deny on
# platforms that have a build of it.
deny() {
  PATH="$root/.venv/bin:$PATH"
  if ! cargo deny --version >/dev/null 2>&1; then
    echo 'skipped: cargo-deny is not installed (tests/tidy.rs has checked the licences)'
    return "$SKIPPED"
  fi
  cargo deny --offline --all-features check licenses bans sources
}

export -f tidy unit ring long_ring documentation build_failpoints kafka interop deny
export root quick long SKIPPED

before=$(git status --porcelain 2>/dev/null)
step setup 900 scripts/setup.sh
if [ -n "$long" ]; then
  step rust 7200 bash -c long_ring
  step interop 7200 bash -c interop
  step kafka 7200 bash -c kafka
else
  step fmt 120 cargo fmt --all --check
  step clippy 1200 cargo clippy --workspace --all-targets --all-features --locked -q -- -D warnings
  step tidy 600 bash -c tidy
  step unit 1500 bash -c unit
  step doc 600 bash -c documentation
  step it 900 bash -c 'ring it'
  step sim 600 bash -c 'ring sim'
  step interop 2400 bash -c interop
  [ -n "$quick" ] || step kafka 900 bash -c kafka
  step deny 120 bash -c deny
fi

if [ "$(git status --porcelain 2>/dev/null)" != "$before" ]; then
  echo 'the gate must only read, but it changed files that git tracks:'
  git status --porcelain
  failed=$((failed + 1))
fi
echo "seconds: $SECONDS"
echo "gate: $passed passed, $failed failed, $skipped skipped"
[ "$failed" -eq 0 ]
