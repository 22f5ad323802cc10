#!/usr/bin/env bash
# Builds the documentation as a static site with search, and checks its links and anchors.
# Links to other sites are not checked. Open index.html in the result; it needs no server.
#
#   scripts/site.sh OUTPUT_DIRECTORY    which must be new, empty, or an earlier result
set -euo pipefail

if [[ $# -ne 1 || $1 == -* ]]; then
  sed -n '2,5s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2
  exit 1
fi
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
mkdir -p "$1"
output=$(cd "$1" && pwd)
# mdBook deletes everything in its output directory.
if [[ -n $(ls -A "$output") && ! -e $output/reference/changelog.html ]]; then
  echo "site.sh: $output contains other files. Choose an empty directory." >&2
  exit 1
fi

"$root/scripts/setup.sh" site
PATH="$root/target/mdbook/bin:$PATH"
book=$(mktemp -d)
trap 'rm -rf "$book"' EXIT
mkdir "$book/theme"
cp "$root"/scripts/site/{book.toml,search.js,site.css} "$book"
cp "$root/src/additions/console/assets/icon.svg" "$book/theme/favicon.svg"
python3 "$root/scripts/site/collect.py" "$book/src"

# A warning means that text is missing on a page, such as a <NAME> that was taken for HTML.
if ! warnings=$(MDBOOK_LOG=warn mdbook build "$book" -d "$output" 2>&1) || [[ $warnings ]]; then
  echo "$warnings" >&2
  exit 1
fi
(cd "$output" && lychee --offline --include-fragments --no-progress './**/*.html' >&2)
echo "$output/index.html"
