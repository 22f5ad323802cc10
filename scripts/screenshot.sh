#!/usr/bin/env bash
# Makes the two screenshots in src/guides/images/ from `heliograph demo --console`. Takes three
# minutes after the build. HELIOGRAPH_BIN names a binary to use instead of building one. The text
# is set in the font Inter if it is installed, and otherwise in the system's.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
if [[ -z "${HELIOGRAPH_BIN:-}" ]]; then
    scripts/setup.sh
    cargo build --release --locked
    export HELIOGRAPH_BIN="${CARGO_TARGET_DIR:-target}/release/heliograph"
fi
exec .venv/bin/python tests/interop/screenshot.py src/guides/images
