#!/bin/sh
# `docker compose run` and `scale` recreate a changed service with empty anonymous volumes; `up` and `create` keep the data.
#
# Seen with docker-compose 5.5.1 (conda-forge) and dockerd 20.10.24 (Debian 12). `db` has a file in an anonymous volume, and a
# variable of `db` changes before each command. `job` depends on `db`. Every command exits with 0. The variable and the file afterwards:
#
#     up -d: new file
#     create: new file
#     run --rm job: new
#     scale db=1: new
#
# A migration that is started by `run` therefore empties a database whose image declares a VOLUME. Needs root; dockerd runs in
# namespaces of its own.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 >/dev/null
apt-get -o APT::Sandbox::User=root download -qq 'docker.io=20.10.24*' 'containerd=1.6.20*' 'runc=1.1.5*' 'busybox-static=1:1.35*'
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/env/bin:$temp/root/usr/bin:$temp/root/usr/sbin:$PATH" DOCKER_HOST="unix://$temp/socket" COMPOSE_PROJECT_NAME=app
cat >compose.yaml <<'END'
services:
  db: {image: box, command: /busybox sleep 999, stop_grace_period: 0s, network_mode: none, volumes: [/data], environment: [VERSION]}
  job: {image: box, command: /busybox true, network_mode: none, depends_on: [db], profiles: [jobs]}
END
timeout 300 unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    dockerd --data-root "$PWD/data" --exec-root /run/docker --pidfile "$PWD/pid" --host "$DOCKER_HOST" \
        --bridge none --iptables=false >log 2>&1 &
    until docker info >/dev/null 2>&1; do sleep 1; done
    tar -C root/bin -c busybox | docker import - box >>log
    for command in "up -d" create "run --rm job" "scale db=1"; do
        VERSION=old docker-compose up -d 2>>log
        docker-compose exec -T db /busybox touch /data/file
        VERSION=new docker-compose $command 2>>log
        docker-compose start 2>>log
        echo "$command:" $(docker-compose exec -T db /busybox sh -c "echo \$VERSION; /busybox ls /data")
        docker-compose down -v 2>>log
    done
' </dev/null | tee seen
printf '%s\n' 'up -d: new file' 'create: new file' 'run --rm job: new' 'scale db=1: new' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
