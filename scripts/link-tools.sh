#!/usr/bin/env bash
# Gives a build the names of Kafka's tools, such as bin/kafka-mirrors.sh, as links in ./bin.
# They lead to HELIOGRAPH_BIN if that is set, and otherwise to the newest build of this clone.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
binary=$target/debug/heliograph
if [ "$target/release/heliograph" -nt "$binary" ]; then
  binary=$target/release/heliograph
fi
binary=${HELIOGRAPH_BIN:-$binary}
[[ $binary == /* ]] || binary=$PWD/$binary
if [ ! -x "$binary" ]; then
  echo "link-tools.sh: $binary does not exist. Run cargo build first." >&2
  exit 1
fi

mkdir -p bin
# One example of KIP-1279 spells its tool kafka-mirror.sh.
for tool in $("$binary" --help | awk '/^  kafka-/ { print $1 }') kafka-mirror; do
  ln -sf "$binary" "bin/$tool.sh"
done
