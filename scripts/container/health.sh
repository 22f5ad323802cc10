#!/usr/bin/env bash
# The image's health check: succeeds while the node's /readyz does, whatever its listeners require.
set -eu

if ! [[ $(cat /tmp/heliograph-ready.json 2>/dev/null) =~ \"http\":\"(https?)://([^\"]+)\" ]]; then
  echo 'not ready: the node has not started'
  exit 1
fi
scheme=${BASH_REMATCH[1]} address=${BASH_REMATCH[2]}

if [ "$scheme" = https ]; then
  # The port may require a client certificate, so this only checks that it is open.
  host=${address%:*}
  exec nc -z -w 3 "${host//[][]/}" "${address##*:}"
fi
exec wget -q -Y off -O - "http://$address/readyz"
