#!/usr/bin/env bash
# Installs what the tests need and the machine lacks: a C compiler, the components of the Rust
# toolchain, Kafka's jars, and a Python environment in .venv with the clients and cargo-deny; the
# clients of the examples in Go and JavaScript. Returns quickly if nothing is missing.
#
#   scripts/setup.sh          everything
#   scripts/setup.sh rust     only what cargo needs
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"

apt_updated=
apt_install() {
  [ -n "$apt_updated" ] || apt-get update -qq
  apt_updated=yes
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

setup_rust() {
  command -v cc >/dev/null || apt_install build-essential
  if ! command -v cargo >/dev/null; then
    if [ -x "$HOME/.cargo/bin/cargo" ]; then
      echo "setup.sh: cargo is in $HOME/.cargo/bin; add that folder to PATH" >&2
    else
      echo "setup.sh: cargo is missing; install rustup, which installs the pinned toolchain" >&2
    fi
    exit 1
  fi
  # The toolchain file pins version and components; rustup installs them on first use.
  if ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then
    rustup toolchain install >/dev/null
  fi
  # A build fetches only the crates for this platform, but the licences of all are checked.
  cargo fetch --locked -q
}

setup_python() {
  local wanted="$root/tests/interop/requirements.txt" stamp="$root/.venv/.requirements"
  cmp -s "$wanted" "$stamp" && return
  rm -rf "$root/.venv"
  if ! python3 -m venv "$root/.venv" 2>/dev/null; then
    apt_install python3 python3-venv
    python3 -m venv "$root/.venv"
  fi
  "$root/.venv/bin/pip" install -q --disable-pip-version-check -r "$wanted"
  cp "$wanted" "$stamp"
}

setup_examples() (
  if ! command -v go >/dev/null; then
    echo "setup.sh: go is missing; install Go 1.21 or later, which fetches the version needed" >&2
    exit 1
  fi
  command -v npm >/dev/null || apt_install nodejs npm
  cd "$root/tests/interop/examples/javascript"
  if ! cmp -s package-lock.json node_modules/.installed; then
    npm ci --loglevel=error --ignore-scripts --no-audit --no-fund
    cp package-lock.json node_modules/.installed
  fi
  # Fills Go's caches, so that the test neither downloads nor compiles its client. Without
  # optimisation that is quicker; test_examples.py must use the same flags.
  cd ../go
  CGO_ENABLED=0 go test -vet=off -gcflags='all=-N -l' -c -o /dev/null
)

setup_rust
[ "${1:-}" = rust ] && exit 0
"$root/scripts/kafka.sh" fetch
# The tests make certificates with it.
command -v openssl >/dev/null || apt_install openssl
# Tests between network namespaces need it. They run only as root.
[ "$(id -u)" -ne 0 ] || command -v ip >/dev/null || apt_install iproute2
setup_python
setup_examples
