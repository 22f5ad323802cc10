#!/usr/bin/env bash
# Prints the licence notices of all third-party code in this platform's binary. Cargo lists the
# crates. Their licence files are copied from any depth, because those of bundled C libraries, such
# as zstd and mimalloc, are not in a crate's metadata. Works offline after `cargo fetch`.
#
#   scripts/notices.sh >THIRD-PARTY-NOTICES.txt
set -euo pipefail
export LC_ALL=C
cd "$(dirname "${BASH_SOURCE[0]}")/.."

rust="$(rustc --print sysroot)/share/doc/rust"
if [ ! -f "$rust/COPYRIGHT-library.html" ]; then
  echo 'notices.sh: this toolchain lacks the notices of its standard library; use rustup' >&2
  exit 1
fi
manifests=$(cargo metadata --locked --format-version 1 | grep -o '[^"]*/Cargo\.toml')
# Our own crates are listed with their path.
crates=$(cargo tree --locked --package heliograph --edges normal,no-proc-macro --prefix none \
  --format '{p} {l}' --color never | sed -e '/ (\//d' -e 's/ (\*)$//' | sort -u)

# quote FILE NAME: prints a text, or refers to an earlier one that differs only in white space.
quote() {
  local sum first
  sum=$(tr -d '[:space:]' <"$1" | cksum)
  first="text_${sum// /_}"
  if [ -n "${!first:-}" ]; then
    printf '\n--- %s: see %s above\n' "$2" "${!first}"
  else
    printf -v "$first" %s "$2"
    printf '\n--- %s\n\n' "$2"
    cat "$1"
  fi
}

echo 'Heliograph contains the following software, unchanged.'
while read -r name version licence; do
  crate="$name-${version#v}"
  manifest=$(grep -F "/$crate/Cargo.toml" <<<"$manifests")
  directory=${manifest%/*}
  printf '\n\n=== %s %s\nLicence: %s\n' "$name" "$version" "$licence"
  echo "Source: https://docs.rs/crate/$name/${version#v}/source/"
  files=$(cd "$directory" && find . -type f ! -name '*.rs' \( -ipath '*licen[cs]e*' \
    -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \) | sort)
  if [ -n "$files" ]; then
    while read -r file; do quote "$directory/$file" "$crate${file#.}"; done <<<"$files"
    continue
  fi
  echo 'The crate has no licence file, so the standard text follows.'
  awk '/^authors = /, /\]$/' "$manifest"
  for id in ${licence//[\/()]/ }; do
    [[ $id =~ ^(AND|OR|WITH)$ ]] || quote "$rust/licenses/$id.txt" "$crate ($id)"
  done
done <<<"$crates"

printf '\n\n=== The standard library of %s\n\n' "$(rustc --version)"
sed -e 's/<[^>]*>//g' -e 's/^ *//' -e 's/&#34;/"/g' -e "s/&#39;/'/g" -e 's/&#60;/</g' \
  -e 's/&#62;/>/g' -e 's/&#38;/\&/g' "$rust/COPYRIGHT-library.html" | cat -s
