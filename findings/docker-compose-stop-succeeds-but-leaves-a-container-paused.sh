#!/bin/sh
# `docker compose stop` exits with 0 without stopping a paused container, if the service has a `pre_stop` hook.
#
# Seen with docker-compose 5.5.1 (conda-forge) and dockerd 20.10.24 (Debian 12). Both services are paused, and then stopped:
#
#     plain: exit code 0, exited
#     hooked: exit code 0, paused
#
# Compose prints "Stopping" and no error. A script that stops a database before it copies the files goes on with a container
# that is only frozen. Needs root; dockerd runs in namespaces of its own.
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
  plain: &plain {image: box, command: /busybox sleep 999, stop_grace_period: 0s, network_mode: none}
  hooked: {<<: *plain, pre_stop: [{command: /busybox true}]}
END
timeout 300 unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    dockerd --data-root "$PWD/data" --exec-root /run/docker --pidfile "$PWD/pid" --host "$DOCKER_HOST" \
        --bridge none --iptables=false >log 2>&1 &
    until docker info >/dev/null 2>&1; do sleep 1; done
    tar -C root/bin -c busybox | docker import - box >>log
    docker-compose up -d 2>>log
    docker-compose pause 2>>log
    for service in plain hooked; do
        docker-compose stop $service 2>>log && code=0 || code=$?
        echo "$service: exit code $code, $(docker inspect --format "{{.State.Status}}" app-$service-1)"
    done
    docker rm --force app-plain-1 app-hooked-1 >>log
' </dev/null | tee seen
printf '%s\n' 'plain: exit code 0, exited' 'hooked: exit code 0, paused' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
