#!/usr/bin/env bash
# Starts a real Apache Kafka and runs the demo against it: creates a standby, cuts the link, fails
# over and fails back. The only argument is the number of Kafka nodes (default 1). Removes
# everything at the end.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
scripts/setup.sh
cargo build --release --locked -q
export HELIOGRAPH_BIN="${CARGO_TARGET_DIR:-$root/target}/release/heliograph"
exec .venv/bin/python tests/interop/mirror_demo.py "$@"
