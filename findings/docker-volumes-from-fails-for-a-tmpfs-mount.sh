#!/bin/sh
# `--volumes-from` fails if the other container has a tmpfs from `--mount`, but works if it has the same one from `--tmpfs`.
#
# Seen with dockerd 20.10.24 (Debian 12):
#
#     short: created
#     long: Error response from daemon: get: no such volume
#
# The error names no volume and no container. Compose sends the long syntax of `volumes` as `--mount`, so rewriting `tmpfs` in the
# long syntax breaks another service's `volumes_from`. Without `--pull never`, the CLI takes the error for a missing image, and
# tries to pull the image that it already has. Needs root; dockerd runs in namespaces of its own.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
apt-get -o APT::Sandbox::User=root download -qq 'docker.io=20.10.24*' 'containerd=1.6.20*' 'runc=1.1.5*' 'busybox-static=1:1.35*'
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/root/usr/bin:$temp/root/usr/sbin:$PATH" DOCKER_HOST="unix://$temp/socket"
timeout 300 unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    dockerd --data-root "$PWD/data" --exec-root /run/docker --pidfile "$PWD/pid" --host "$DOCKER_HOST" \
        --bridge none --iptables=false >log 2>&1 &
    until docker info >/dev/null 2>&1; do sleep 1; done
    tar -C root/bin -c busybox | docker import - box >>log
    docker create --name short --tmpfs /cache box /busybox true >>log
    docker create --name long --mount type=tmpfs,target=/cache box /busybox true >>log
    for owner in short long; do
        error=$(docker create --pull never --volumes-from $owner box /busybox true 2>&1 >>log) || true
        echo "$owner: ${error:-created}"
    done
' </dev/null | tee seen
printf '%s\n' 'short: created' 'long: Error response from daemon: get: no such volume' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
