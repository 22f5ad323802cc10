#!/usr/bin/env bash
# Installs what tests and packages need and the machine lacks. Returns quickly if that is nothing.
# It installs system packages only as root with apt-get. Otherwise it names all that are missing,
# with the command that installs them, and changes nothing.
#
#   scripts/setup.sh                  for the gate: rust, linters, Kafka's jars in .kafka, Python's
#                                     packages in .venv, Chromium, the clients of the examples
#   scripts/setup.sh long             for the long tests: that, and their tools; some of
#                                     them go to target/tools/bin
#   scripts/setup.sh bench            for scripts/bench.sh: what the gate needs, and kcat
#   scripts/setup.sh containers       only Helm, Docker and Kubernetes, in target/containers
#   scripts/setup.sh rust             only for cargo: a C compiler, the toolchain, the crates
#   scripts/setup.sh linters          only ShellCheck, and in target/linters ruff, mypy, Biome, tsc
#   scripts/setup.sh java             only for scripts/kafka.sh: a JDK and Maven
#   scripts/setup.sh site             only for scripts/site.sh: mdBook and lychee, in target/mdbook
#   scripts/setup.sh PART…            only for these parts of scripts/release.sh
#   scripts/setup.sh --check [NAME…]  installs nothing; fails if something cannot be installed
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"

maturin_version=1.17.3
actionlint_version=1.7.12
ruff_version=0.17.9
mypy_version=2.5.0
biome_version=2.6.13
typescript_version=7.1.2
node_types_version=26.6.13
kubernetes_version=1.34
mdbook_version=0.5.2
lychee_version=0.23.0
gradle_version=9.3.1
postgresql_version=18
# For test_frameworks.py: the newest Python for which both Bytewax and Quix Streams have builds.
frameworks_python_version=3.12
tools="$root/target/tools"
linters="$root/target/linters"
containers="$root/target/containers"

# A need | its description | its packages for apt-get | dnf | brew | what to do without a package
# A package is left out if it is usually too old.
table='
cc|a C compiler|build-essential|gcc||run xcode-select --install on macOS
cargo|cargo||||install rustup from https://rustup.rs, and add ~/.cargo/bin to PATH
rustup|rustup||||install it from https://rustup.rs
git|git|git|git|git|
jdk|a JDK, 25 or later||java-latest-openjdk-devel|openjdk|install it from https://adoptium.net
mvn|Maven 3.10 or later|||maven|install it from https://maven.apache.org
python|Python 3.15 or later, with venv|||python|install it from https://www.python.org, as python3
npm|Node.js 26 or later, with npm|||node|install it from https://nodejs.org
go|Go 1.27 or later|||go|install it from https://go.dev/dl
openssl|openssl|openssl|openssl|openssl|
ip|ip|iproute2|iproute||
chromium|Chromium|chromium|chromium||install it or Chrome, and name its program in CHROMIUM
shellcheck|ShellCheck|shellcheck|ShellCheck|shellcheck|
kcat|kcat|kcat|kcat|kcat|see https://github.com/edenhill/kcat
strip|strip|binutils|binutils||run xcode-select --install on macOS
aarch64-linux-gnu-gcc|a C compiler for arm64|gcc-aarch64-linux-gnu|||
aarch64-libc|the C library for arm64|libc6-dev-arm64-cross|||
qemu-aarch64|QEMU for arm64 programs|qemu-user|||
buildah|buildah|buildah|||
busybox|busybox|busybox|||
nc.openbsd|netcat from OpenBSD|netcat-openbsd|||
newuidmap|newuidmap|uidmap|||
certificates|CA certificates|ca-certificates|||
iptables|iptables|iptables|||
micromamba|micromamba|||micromamba|install it from https://mamba.readthedocs.io
prometheus|Prometheus|||prometheus|see https://prometheus.io/download
'

# cell NEED COLUMN
cell() {
  local fields
  while IFS='|' read -r -a fields; do
    [ "${fields[0]:-}" != "$1" ] || echo "${fields[$2]:-}"
  done <<<"$table"
}

on_path() {
  command -v "$1" >/dev/null
}

# at_least VERSION COMMAND…: whether the command prints this version or a later one.
at_least() {
  local major=${1%.*} minor=${1#*.} printed version='(^|[ ov])([0-9]+)(\.([0-9]+))?'
  shift
  printed=$("$@" 2>&1) && [[ $printed =~ $version ]] || return 1
  ((BASH_REMATCH[2] * 1000 + ${BASH_REMATCH[4]:-0} >= major * 1000 + minor))
}

has() {
  case $1 in
    jdk) on_path java && at_least 25.0 javac -version ;;
    mvn) at_least 3.10 mvn --version ;;
    python) python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ;;
    npm) on_path npm && at_least 26.0 node --version ;;
    go) at_least 1.27 go version ;;
    aarch64-libc) [ -e /usr/aarch64-linux-gnu/include/stdio.h ] ;;
    certificates) [ -d /usr/share/ca-certificates/mozilla ] ;;
    chromium)
      [ -n "${CHROMIUM:-}" ] || on_path chromium || on_path chromium-browser ||
        on_path google-chrome
      ;;
    *) on_path "$1" ;;
  esac
}

# Lists of words, each with a space at both ends.
needs=' '
downloads=' '
rust_targets=' '
other_jars=
wants_frameworks=
wants_engines=
wants_postgresql=
wants_prometheus=
wants_site=

# add LIST WORD…
add() {
  local list=$1 word
  shift
  for word; do
    [[ ${!list} == *" $word "* ]] || printf -v "$list" '%s' "${!list}$word "
  done
}

choose() {
  case $1 in
    rust) add needs cc cargo; add downloads crates ;;
    linters) add needs python npm shellcheck; add downloads python_linters javascript_linters ;;
    site) add needs python micromamba; wants_site=yes ;;
    java) add needs jdk mvn ;;
    archive | go | chart) add needs strip ;;
    wheel) add needs strip cargo python; add downloads maturin ;;
    npm) add needs strip npm ;;
    maven) add needs strip jdk mvn ;;
    image)
      add needs strip buildah busybox nc.openbsd certificates
      [ "$EUID" -eq 0 ] || add needs newuidmap
      ;;
    aarch64)
      choose rust
      add needs aarch64-linux-gnu-gcc aarch64-libc qemu-aarch64
      add needs rustup
      add rust_targets aarch64-unknown-linux-gnu
      ;;
    containers)
      add needs micromamba
      add downloads container_tools
      # The tests run Docker and Kubernetes only as root.
      if [ "$EUID" -eq 0 ] && on_path apt-get; then
        choose image
        add needs cc ip iptables openssl
        wants_engines=yes
      fi
      ;;
    gate)
      choose rust
      choose java
      add needs git python npm go openssl chromium
      choose linters
      # Tests between network namespaces run only as root.
      [ "$EUID" -ne 0 ] || [[ $OSTYPE != linux* ]] || add needs ip
      add downloads jars python_packages javascript_client go_client
      ;;
    bench) choose gate; add needs kcat ;;
    long)
      choose gate
      choose wheel
      choose containers
      choose site
      add needs rustup
      add rust_targets aarch64-apple-darwin
      add downloads actionlint gradle other_go_clients
      other_jars='msk testcontainers'
      wants_frameworks=yes
      wants_postgresql=yes
      if on_path apt-get; then
        choose image
        wants_prometheus=yes
      else
        add needs prometheus
      fi
      ;;
    *)
      sed -n '2,17s/^# \{0,1\}//p' "$root/scripts/setup.sh" >&2
      exit 1
      ;;
  esac
}

# The first package manager on the path, its column in the table, and how a user calls it.
find_manager() {
  local sudo='sudo '
  [ "$EUID" -ne 0 ] || sudo=
  manager='' manager_column='' install_command=''
  if on_path apt-get; then
    manager=apt-get manager_column=2 install_command="${sudo}apt-get install"
  elif on_path dnf; then
    manager=dnf manager_column=3 install_command="${sudo}dnf install"
  elif on_path brew; then
    manager=brew manager_column=4 install_command='brew install'
  fi
}

# Sets `missing` to the needs that are not met, `packages` to those that would meet them, and
# `unpackaged` if a need has no package.
find_missing() {
  local need names
  missing=' ' packages=' ' unpackaged=
  for need in $needs; do
    has "$need" && continue
    add missing "$need"
    names=
    [ -z "$manager" ] || names=$(cell "$need" "$manager_column")
    [ -n "$names" ] || unpackaged=yes
    # shellcheck disable=SC2086
    add packages $names
  done
}

# give_up REASON
give_up() {
  local need advice
  {
    echo "setup.sh: $1:"
    for need in $missing; do
      advice=$(cell "$need" 5)
      [ -z "$manager" ] || [ -z "$(cell "$need" "$manager_column")" ] || advice=
      echo "  - $(cell "$need" 1)${advice:+: $advice}"
    done
    if [ "$packages" != ' ' ]; then
      echo 'For those that your system has packages of, run:'
      echo "  $install_command${packages% }"
    fi
    echo 'Install them, and try again.'
  } >&2
  exit 1
}

install_packages() {
  echo "setup.sh: installing${packages% }"
  apt-get update -qq
  # Without a sync for each file, unpacking takes a fraction of the time.
  # shellcheck disable=SC2086
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
    -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-unsafe-io $packages >/dev/null
}

download_crates() {
  # The toolchain file pins version and components; rustup installs them on first use.
  if ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then
    on_path rustup || {
      echo 'setup.sh: rustfmt or clippy is missing; install both, or use rustup' >&2
      exit 1
    }
    rustup toolchain install >/dev/null
  fi
  local target
  for target in $rust_targets; do rustup -q target add "$target"; done
  # A build fetches only the crates for this platform, but the licences of all are checked.
  cargo fetch --locked -q
}

download_jars() {
  local name
  for name in fetch $other_jars; do scripts/kafka.sh "$name"; done
}

download_python_packages() {
  local wanted=tests/interop/requirements.txt stamp=.venv/.requirements
  cmp -s "$wanted" "$stamp" && return
  rm -rf .venv
  python3 -m venv .venv
  .venv/bin/pip install -q --disable-pip-version-check -r "$wanted"
  cp "$wanted" "$stamp"
}

download_javascript_client() {
  cd tests/interop/examples/javascript
  cmp -s package-lock.json node_modules/.installed && return
  npm ci --loglevel=error --ignore-scripts --no-audit --no-fund >/dev/null
  cp package-lock.json node_modules/.installed
}

# Fills Go's caches, so that the test neither downloads nor compiles its client. Without
# optimisation that is quicker; test_examples.py must use the same flags.
download_go_client() {
  cd tests/interop/examples/go
  CGO_ENABLED=0 go test -vet=off -gcflags='all=-N -l' -c -o /dev/null
}

download_other_go_clients() {
  cd tests/interop/clients/loops/few_retries
  CGO_ENABLED=0 go build -gcflags='all=-N -l' -o /dev/null
}

# Returns whether the linters of the kind $1 were installed with the other arguments.
has_linters() {
  [ "$(cat "$linters/$1.installed" 2>/dev/null)" = "${*:2}" ]
}

# mypy reads the types of pytest, for the library's plugin.
download_python_linters() {
  local packages=("ruff==$ruff_version" "mypy==$mypy_version"
    "$(grep '^pytest==' "$root/tests/interop/requirements.txt")")
  ! has_linters python "${packages[@]}" || return 0

  # venv would keep the links to another Python.
  rm -rf "${linters:?}/bin"
  python3 -m venv "$linters"
  "$linters/bin/pip" install -q --disable-pip-version-check "${packages[@]}"
  echo "${packages[*]}" >"$linters/python.installed"
}

download_javascript_linters() {
  local packages=("@biomejs/biome@$biome_version" "typescript@$typescript_version"
    "@types/node@$node_types_version")
  ! has_linters javascript "${packages[@]}" || return 0

  mkdir -p "$linters"
  npm install --prefix "$linters" --no-save --loglevel=error --ignore-scripts --no-audit \
    --no-fund "${packages[@]}" >/dev/null
  echo "${packages[*]}" >"$linters/javascript.installed"
}

download_maturin() {
  [ "$("$tools/bin/maturin" --version 2>/dev/null)" != "maturin $maturin_version" ] || return 0
  python3 -m venv "$tools"
  "$tools/bin/pip" install -q --disable-pip-version-check "maturin==$maturin_version"
}

download_actionlint() {
  [[ $("$tools/bin/actionlint" -version 2>/dev/null) != *"$actionlint_version"* ]] || return 0
  CGO_ENABLED=0 GOBIN="$tools/bin" \
    go install "github.com/rhysd/actionlint/cmd/actionlint@v$actionlint_version"
}

# Debian's Gradle is too old. This one runs on the machine's JDK, and has a package cache of its
# own because another micromamba may be running.
download_gradle() {
  local prefix="$root/target/gradle"
  [ ! -x "$prefix/share/gradle-$gradle_version/bin/gradle" ] || return 0
  rm -rf "$prefix"
  CONDA_PKGS_DIRS="$prefix-cache" \
    micromamba create -q -y --no-deps -p "$prefix" -c conda-forge "gradle=$gradle_version"
  rm -rf "$prefix-cache"
}

# from_conda_forge DIRECTORY PACKAGE…
from_conda_forge() {
  local directory=$1
  shift
  [ "$(cat "$directory/.packages" 2>/dev/null)" != "$*" ] || return 0
  rm -rf "$directory"
  micromamba create -q -y -p "$directory" -c conda-forge "$@"
  echo "$*" >"$directory/.packages"
}

download_site_tools() {
  from_conda_forge "$root/target/mdbook" "mdbook=$mdbook_version" "lychee=$lychee_version"
}

# For Debezium. Debian's package would start a service.
download_postgresql() {
  from_conda_forge "$root/target/postgresql" "postgresql=$postgresql_version"
}

download_frameworks_python() {
  from_conda_forge "$root/target/frameworks-python" "python=$frameworks_python_version"
}

download_container_tools() {
  local wanted=(kubernetes-helm)
  [ -z "$wants_engines" ] ||
    wanted+=(kubernetes-{server,node,client}"=$kubernetes_version" etcd coredns docker-compose)
  from_conda_forge "$containers" "${wanted[@]}"
}

# Installing these would start services and change the firewall. Buildah brings their libraries.
unpack_docker() {
  local package
  cd "$containers"
  apt-get update -qq
  for package in containerd runc tini containernetworking-plugins docker.io; do
    apt-get download -qq -o APT::Sandbox::User=root "$package"
    dpkg-deb -x "$package"_*.deb .
    rm "$package"_*.deb
  done
}

# Installing the package would start a service. After Debian 12, promtool has a package of its own.
unpack_prometheus() {
  local directory="$tools/prometheus"
  [ "$EUID" -ne 0 ] || apt-get update -qq
  mkdir -p "$directory" "$tools/bin"
  cd "$directory"
  apt-get download -qq promtool 2>/dev/null || true
  apt-get download -qq -o APT::Sandbox::User="$(id -un)" prometheus
  for package in ./*.deb; do dpkg-deb -x "$package" .; done
  mv usr/bin/prometheus usr/bin/promtool "$tools/bin"
  rm -r "$directory"
}

# start FUNCTION: runs it beside the others.
started=
start() {
  "$1" &
  started="$started $!:$1"
}

# Waits for all that were started, also after one has failed.
finish() {
  local job failed=
  for job in $started; do
    wait "${job%:*}" || failed="$failed ${job#*:}"
  done
  started=
  [ -n "$failed" ] || return 0
  echo "setup.sh: these steps failed, see the messages above:$failed" >&2
  exit 1
}

check=
[ "${1:-}" != --check ] || { check=yes; shift; }
[ $# -gt 0 ] || set -- gate
for name in "$@"; do choose "$name"; done

find_manager
find_missing
if [ "$missing" != ' ' ]; then
  [[ $EUID -eq 0 && $manager = apt-get && -z $unpackaged ]] || give_up 'these are missing'
fi
[ -z "$check" ] || exit 0

if [ "$missing" != ' ' ]; then
  start install_packages
  # The downloads run beside apt-get, unless it installs the certificates that they need.
  [[ $missing != *' certificates '* ]] || finish
fi
for name in $downloads; do start "download_$name"; done
finish
# After the others, so that two micromambas do not write to one cache.
[ -z "$wants_site" ] || download_site_tools
[ -z "$wants_frameworks" ] || download_frameworks_python
[ -z "$wants_postgresql" ] || download_postgresql
[ -z "$wants_engines" ] || [ -x "$containers/usr/sbin/dockerd" ] || unpack_docker
[ -z "$wants_prometheus" ] || on_path prometheus || [ -x "$tools/bin/prometheus" ] ||
  unpack_prometheus
