#!/usr/bin/env bash
# Measures a release build, with Apache Kafka beside it in the same run. Marks figures below 80 %
# of their target as SHORT, and exits with 1 if one is below half of it. Takes about two hours.
#
# Usage: scripts/bench.sh [--runs N] [--save | --alone] [--rows NAMES] [--baseline FILE] [PART...]
#   --runs N  runs each part N times, and prints the medians and ranges
#   --save    updates tests/bench/results.json and the README's chart
#   --alone   leaves out Kafka in the parts produce, replication and features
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
#   features times each request, codec, tool and library in two sizes, in about ten minutes.
#   soak takes two more hours, and runs only if it is named. See tests/bench/bench_soak.py.
#
# The part features prints the worst ratio first, and exits with 1 only if a row fails.
#   --rows NAMES     runs only these, such as 'tls-*,metadata'; an unknown name lists all
#   --baseline FILE  measures another Heliograph binary too, in a column of its own, which stays
#                    empty in the rows that this binary cannot run
# Each broker's turn lasts BENCH_TURN_SECONDS (0.1), Kafka's warm-up for each size of a row at most
# BENCH_ROW_WARM_UP_SECONDS (1.5), and BENCH_SCALE multiplies the sizes. The peer of the console
# producer and consumer is kcat.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
scripts/setup.sh bench
cargo build --release --locked \
  ${BENCH_SOAK_JEMALLOC:+--no-default-features --features cli,chaos-test,console}
export HELIOGRAPH_BIN="${CARGO_TARGET_DIR:-$root/target}/release/heliograph"
exec .venv/bin/python tests/bench/bench.py "$@"
