#!/bin/sh
# `docker compose start` exits with 0 without starting a stopped container, if the file gives the service zero replicas.
#
# Seen with docker-compose 5.5.1 (conda-forge) and dockerd 20.10.24 (Debian 12). Both services are scaled to one container,
# stopped, and then started by name:
#
#     two: exit code 0, running
#     zero: exit code 0, exited
#
# `replicas: 0` is a common way to declare a worker that is scaled up on demand. `stop` acts on its containers, but `start` does
# not undo that, and prints nothing. Needs root; dockerd runs in namespaces of its own.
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
  two: &two {image: box, command: /busybox sleep 999, stop_grace_period: 0s, network_mode: none, deploy: {replicas: 2}}
  zero: {<<: *two, deploy: {replicas: 0}}
END
timeout 300 unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    dockerd --data-root "$PWD/data" --exec-root /run/docker --pidfile "$PWD/pid" --host "$DOCKER_HOST" \
        --bridge none --iptables=false >log 2>&1 &
    until docker info >/dev/null 2>&1; do sleep 1; done
    tar -C root/bin -c busybox | docker import - box >>log
    docker-compose scale two=1 zero=1 2>>log
    docker-compose stop 2>>log
    for service in two zero; do
        docker-compose start $service 2>>log && code=0 || code=$?
        echo "$service: exit code $code, $(docker inspect --format "{{.State.Status}}" app-$service-1)"
    done
    docker rm --force app-two-1 app-zero-1 >>log
' </dev/null | tee seen
printf '%s\n' 'two: exit code 0, running' 'zero: exit code 0, exited' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
