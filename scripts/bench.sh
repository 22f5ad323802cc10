#!/usr/bin/env bash
# Measures a release build, with Apache Kafka beside it in the same run. Marks figures below 80 %
# of their target as SHORT, and exits with 1 if one is below half of it. Takes an hour; the
# arguments choose parts: start, latencies, chaos, produce, mirroring, compaction, processes,
# replication, mirrormaker, distance, security, attacks, transactions, share, groups, scale,
# spring, round-trips, forwarding, commits, failback, restore. The part soak takes two more hours,
# and runs only if it is named; tests/bench/bench_soak.py has its options.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
scripts/setup.sh
cargo build --release --locked ${BENCH_SOAK_JEMALLOC:+--no-default-features --features cli}
export HELIOGRAPH_BIN="${CARGO_TARGET_DIR:-$root/target}/release/heliograph"
# The benchmarks start their clusters with the harness of the interop tests.
PYTHONPATH="$root/tests/interop" exec .venv/bin/python tests/bench/bench.py "$@"
