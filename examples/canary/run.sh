#!/bin/sh
# Deploys a release that answers only errors, and then a good one, while a client sends 200 requests a second.
#
# Set WHARFIE to the binary if it is not in PATH.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
wharfie() { command "${WHARFIE:-wharfie}" --progress quiet -f "$here/compose.yaml" "$@"; }
statuses=$(mktemp) client=
trap '[ -z "$client" ] || kill "$client"; rm "$statuses"; wharfie down -t 0' EXIT

wharfie up -d --wait
curl -s --rate 200/s -H 'Host: shop.test' -w '%{stderr}%{http_code}\n' 'http://127.0.0.1/?[1-1000000]' >/dev/null 2>"$statuses" &
client=$!

echo 'Deploying release 2, which answers every request with 500.'
if RELEASE=2 STATUS=500 wharfie up -d --wait --wait-timeout 120; then
    echo 'run.sh: the bad release was not caught' >&2
    exit 1
fi
echo "$(grep -c 500 "$statuses") of $(wc -l <"$statuses") requests saw release 2."

echo 'Deploying release 3, which works.'
RELEASE=3 wharfie up -d --wait --wait-timeout 120
wharfie rollout history
