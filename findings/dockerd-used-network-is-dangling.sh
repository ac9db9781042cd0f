#!/bin/sh
# `docker network ls --filter dangling=true` lists a network that has a running container.
#
# Seen with dockerd 20.10.24 (Debian 12):
#
#     dangling: unused used
#     left by prune: used
#
# The filter is therefore no preview of `network prune`. Needs root; dockerd runs in namespaces of its own.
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
    for name in used unused; do docker network create $name >>log; done
    docker run -d --name member --network used box /busybox sleep 300 >>log
    echo dangling: $(docker network ls -f dangling=true --format "{{.Name}}")
    docker network prune -f >>log
    echo "left by prune:" $(docker network ls -f type=custom --format "{{.Name}}")
    docker rm -f member >>log
' </dev/null | tee seen
printf '%s\n' 'dangling: unused used' 'left by prune: used' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
