#!/usr/bin/env bash
# Measures a release build, with Apache Kafka beside it in the same run. Marks figures below 80 %
# of their target as SHORT, and exits with 1 if one is below half of it. Takes about two hours.
#
# Usage: scripts/bench.sh [--runs N] [--save | --alone] [PART...]
#   --runs N  runs each part N times, and prints the medians and ranges
#   --save    updates tests/bench/results.json and the README's chart
#   --alone   leaves out Kafka in the parts produce and replication
#
# To measure a binary that you already have, as before and after a change:
#   HELIOGRAPH_BIN=FILE .venv/bin/python tests/bench/bench.py --alone replication
#
# Kafka and MirrorMaker are warmed up until Java's compilers are quiet, but for at most
# BENCH_WARM_UP_SECONDS (300) for each JVM. Their settings are in tests/bench/rival.py.
#
# The parts:
#   Brokers: start, file, idle-dev, chaos, journal, chaos-test, spring, produce, compaction,
#     processes, replication, security, attacks, first-transaction, share, groups, restart, scale.
#   Mirroring: latencies, mirroring, mirrormaker, distance, forwarding, commits, failback,
#     round-trips, large-failover, restore.
#   A large, distant Kafka: break, first-copy, idle, failover, drill, large-failback. For a quick
#     trial of these, set BENCH_SCALE=0.02.
#   soak takes two more hours, and runs only if it is named. See tests/bench/bench_soak.py.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
scripts/setup.sh
cargo build --release --locked \
  ${BENCH_SOAK_JEMALLOC:+--no-default-features --features cli,chaos-test,console}
export HELIOGRAPH_BIN="${CARGO_TARGET_DIR:-$root/target}/release/heliograph"
exec .venv/bin/python tests/bench/bench.py "$@"
