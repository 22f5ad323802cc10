#!/usr/bin/env bash
# Prints a page of the documentation for a package, which lacks the files that the page links to.
#
#   scripts/package-page.sh FILE
#
# A link to a guide becomes the command that prints it, and one to another directory becomes its
# path in the repository. Images are left out.
set -euo pipefail

text='\[([^][]*)\]'
# A target without a colon is not a web address.
directory='[^):#]*/'
anchor='(#[^)]*)?'

# The first expression joins the lines, because the text of a link can span two.
sed -E -e 'H;1h;$!d;x' \
  -e "s,!$text\([^):]*\),,g" \
  -e "s,$text\(($directory)?SUMMARY\.md\),\1 (\`heliograph guide\`),g" \
  -e "s,$text\(($directory)?([a-z0-9-]+)\.md$anchor\),\1 (\`heliograph guide \3\`),g" \
  -e "s,$text\((\.\./)*(\.?[a-z]${directory}[^)#]*)$anchor\),\1 (\`\3\` in the repository),g" \
  "$1"
