#!/usr/bin/env bash
# Builds the container image heliograph:latest, and prints the path of its archive, which is for
# `docker load` or `podman load`. Needs no daemon and no base image: the C library, the shell and
# the CA certificates are those of this machine, which must run Debian 12, Ubuntu 22.04 or later.
#
#   scripts/container/build.sh target/release/heliograph target/dist
set -euo pipefail
umask 022

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
if [ $# -ne 2 ] || [ ! -x "$1" ]; then
  echo 'usage: scripts/container/build.sh BINARY OUTPUT_DIRECTORY' >&2
  exit 1
fi
binary=$(realpath "$1")
output=$(realpath -m "$2")

# Mozilla's list, without the authorities that were added on this machine.
authorities=/usr/share/ca-certificates/mozilla
missing=()
command -v buildah >/dev/null || missing+=(buildah)
command -v busybox >/dev/null || missing+=(busybox)
command -v nc.openbsd >/dev/null || missing+=(netcat-openbsd)
command -v strip >/dev/null || missing+=(binutils)
[ -d "$authorities" ] || missing+=(ca-certificates)
[ "$EUID" -eq 0 ] || command -v newuidmap >/dev/null || missing+=(uidmap)
if [ ${#missing[@]} -gt 0 ]; then
  echo "build.sh: install these Debian packages first: ${missing[*]}" >&2
  exit 1
fi
if [ "$EUID" -ne 0 ] && ! grep -qs -e "^$(id -un):" -e "^$EUID:" /etc/subuid; then
  echo 'build.sh: buildah needs root, or ids for your user in /etc/subuid and /etc/subgid' >&2
  exit 1
fi

work=$(mktemp -d)
system=$work/context/system
scripts=$work/context/scripts
writable=$work/context/writable

# With storage of its own, it leaves nothing among the user's images.
builder() {
  buildah --root "$work/storage" --runroot "$work/state" --storage-driver vfs "$@"
}

clean_up() {
  # Without root, only buildah can delete the files that belong to the image's user.
  builder rmi --all --force >/dev/null 2>&1 || true
  rm -rf "$work"
}
trap clean_up EXIT

# The files that come from this machine's packages.
borrowed=()

# add_program FILE NAME: copies a program and its shared libraries. It takes the distribution's
# own, because the image's loader would not search the directory of a compiler in /opt.
add_program() {
  local library
  install "$1" "$system/usr/bin/$2"
  [ "$1" = "$binary" ] || borrowed+=("$1")
  for library in $(LD_LIBRARY_PATH=/lib/$(uname -m)-linux-gnu ldd "$1" 2>/dev/null |
    grep -o '/[^ ]*'); do
    install -D "$library" "$system$library"
    borrowed+=("$library")
  done
}

add_programs() {
  local applet
  mkdir -p "$system"/usr/{bin,sbin}
  ln -s usr/bin usr/sbin "$system"
  add_program "$binary" heliograph
  strip "$system/usr/bin/heliograph"
  add_program "$(command -v bash)" bash
  add_program "$(command -v busybox)" busybox
  # Health checks use `nc -z`, which Debian's busybox lacks.
  add_program "$(command -v nc.openbsd)" nc
  for applet in $(busybox --list); do
    [ -e "$system/usr/bin/$applet" ] || ln -s busybox "$system/usr/bin/$applet"
  done
  install "$here/health.sh" "$system/usr/bin/heliograph-health"
  install "$here/dev.sh" "$system/usr/bin/heliograph-dev"
}

# add_script NAME SUBCOMMAND: a script rather than a link, because some users run it with `sh`.
add_script() {
  printf '#!/bin/sh\nexec /usr/bin/heliograph %s "$@"\n' "$2" >"$scripts/$1.sh"
  chmod +x "$scripts/$1.sh"
}

add_tools() {
  local tool
  mkdir -p "$scripts" "$system/opt/bitnami/kafka"
  # Health checks that were written for Bitnami's image name this directory.
  ln -s /opt/kafka/bin "$system/opt/bitnami/kafka/bin"
  for tool in $("$binary" --help | awk '/^  kafka-/ { print $1 }') kafka-cluster-mirrors; do
    ln -s heliograph "$system/usr/bin/$tool"
    add_script "$tool" "$tool"
  done
  for tool in kafka-run-class kafka-server-start; do
    install "$here/$tool.sh" "$scripts"
    ln -s "/opt/kafka/bin/$tool.sh" "$system/usr/bin/$tool"
  done
}

add_system_files() {
  mkdir -p "$system"/{dev,mnt,opt,proc,sys,var/lib,etc/ssl/certs,usr/share/doc/heliograph}
  install -d -m 1777 "$system/tmp"
  printf '%s\n' root:x:0:0::/:/bin/bash appuser:x:1000:1000::/tmp:/bin/bash >"$system/etc/passwd"
  printf '%s\n' root:x:0: appuser:x:1000: >"$system/etc/group"
  echo 'hosts: files dns' >"$system/etc/nsswitch.conf"
  awk 1 "$authorities"/*.crt >"$system/etc/ssl/certs/ca-certificates.crt"
}

# package_of FILE: dpkg knows a file either with /usr or without.
package_of() {
  local file
  file=$(realpath "$1")
  { dpkg-query -S "$file" 2>/dev/null || dpkg-query -S "${file#/usr}"; } | sed -n '$s/: .*//p'
}

add_notices() {
  local documents=$system/usr/share/doc file package notice licence
  cp "$here/../../LICENSE" "$documents/heliograph"
  "$here/../notices.sh" | gzip -9n >"$documents/heliograph/THIRD-PARTY-NOTICES.txt.gz"
  for file in "$authorities" "${borrowed[@]}"; do package_of "$file"; done | sort -u |
    while read -r package; do
      notice=/usr/share/doc/${package%:*}/copyright
      install -D -m 644 "$notice" "$system$notice"
      dpkg-query -W -f '${Package}: apt-get source ${source:Package}=${source:Version}\n' \
        "$package"
    done >"$documents/SOURCES"
  # The notices only refer to the texts of common licences.
  mkdir "$system/usr/share/common-licenses"
  for licence in /usr/share/common-licenses/*; do
    if grep -qrF "$licence" "$documents"; then gzip -9n <"$licence" >"$system$licence.gz"; fi
  done
  gzip -9n "$documents"/*/copyright
}

# A named volume takes its owner from the directory that it covers, so the usual ones all exist.
add_writable_files() {
  local apache=$writable/etc/kafka/docker confluent=$writable/etc/confluent/docker
  mkdir -p "$writable"/{var/lib/kafka/data,tmp/kafka-logs,tmp/kraft-combined-logs,bitnami/kafka} \
    "$writable"/{etc/kafka/{docker,secrets},mnt/shared/config,opt/kafka/config} "$confluent"
  install "$here/run.sh" "$apache/run"
  install "$here/configureDefaults" "$apache"
  install "$here/start.sh" "$apache/launch"
  install -m 644 "$here/server.properties" "$writable/opt/kafka/config"
  install -D -m 644 -t "$writable/opt/kafka/config/kraft" "$here/server.properties"
  echo '#!/bin/bash' >"$apache/configure"
  install "$here/configure.sh" "$confluent/configure"
  install "$here/launch.sh" "$confluent/launch"
  printf '%s\n' '#!/bin/bash' '. /etc/confluent/docker/bash-config' >"$confluent/ensure"
  printf '%s\n' '#!/bin/bash' 'set -e' /etc/confluent/docker/{configure,ensure} \
    'exec /etc/confluent/docker/launch' >"$confluent/run"
  chmod +x "$confluent"/{ensure,run} "$apache/configure"
  touch {"$apache","$confluent"}/bash-config
  chmod -R g+w "$writable"
}

add_programs
add_tools
add_system_files
add_notices
add_writable_files

version=$("$binary" --version | awk '{ print $2 }')
archive=$output/heliograph-$version-linux-$(uname -m).image.tar
# The OCI format has no health check.
builder build --quiet --format docker --isolation chroot --file "$here/Containerfile" \
  --label "org.opencontainers.image.version=$version" --tag heliograph "$work/context" >/dev/null
mkdir -p "$output"
rm -f "$archive"
builder push --quiet heliograph "docker-archive:$archive:heliograph:latest"
echo "$archive"
