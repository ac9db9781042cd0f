#!/bin/sh
# Creates a cluster of three hosts on this machine, deploys the stack, shows that it responds on each host, and
# removes everything again (Debian 12 or 13, root, a Rust toolchain unless WHARFIE names a binary).
#
#   examples/cluster/run.sh [COMMAND…]      runs COMMAND on the first host before everything is removed: `run.sh bash`
images=busybox
packages=

show() {
    on 1 "$WHARFIE" -f "$file" up -d --wait
    on 1 "$WHARFIE" -f "$file" ps

    echo '# Every host answers.'
    for each in $hosts; do
        printf 'host%s: ' "$each"
        curl --silent --show-error --fail --retry 5 --retry-all-errors "http://10.77.0.$each:8080/"
    done
}

. "$(dirname "$0")/../hosts.sh"
