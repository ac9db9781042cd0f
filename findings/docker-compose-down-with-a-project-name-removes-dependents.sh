#!/bin/sh
# `docker compose down SERVICE` also removes the services that depend on it, but only if `-p` is given without `-f`.
#
# Seen with docker-compose 5.5.1 (conda-forge) and dockerd 20.10.24 (Debian 12). `web` depends on `db`, and all three commands
# address the same project from its directory:
#
#     down db: web is kept
#     -p app down db: web is removed
#     -p app -f compose.yaml down db: web is kept
#
# A script that merely spells out the project's default name takes more services down. Needs root; dockerd runs in namespaces
# of its own.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 >/dev/null
apt-get -o APT::Sandbox::User=root download -qq 'docker.io=20.10.24*' 'containerd=1.6.20*' 'runc=1.1.5*' 'busybox-static=1:1.35*'
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/env/bin:$temp/root/usr/bin:$temp/root/usr/sbin:$PATH" DOCKER_HOST="unix://$temp/socket"
cat >compose.yaml <<'END'
name: app
services:
  db: &db {image: box, command: /busybox sleep 999, stop_grace_period: 0s, network_mode: none}
  web: {<<: *db, depends_on: [db]}
END
timeout 300 unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    dockerd --data-root "$PWD/data" --exec-root /run/docker --pidfile "$PWD/pid" --host "$DOCKER_HOST" \
        --bridge none --iptables=false >log 2>&1 &
    until docker info >/dev/null 2>&1; do sleep 1; done
    tar -C root/bin -c busybox | docker import - box >>log
    for command in "down db" "-p app down db" "-p app -f compose.yaml down db"; do
        docker-compose up -d 2>>log
        docker-compose $command 2>>log
        docker inspect app-web-1 >>log 2>&1 && web=kept || web=removed
        echo "$command: web is $web"
    done
    docker-compose down 2>>log
' </dev/null | tee seen
printf '%s\n' 'down db: web is kept' '-p app down db: web is removed' '-p app -f compose.yaml down db: web is kept' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
