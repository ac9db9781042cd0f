#!/bin/sh
# Installs what the tests need. Needs root on Debian 12 or 13. `tests/run.sh` and `cargo xtask soak` run it.
#
#   tests/install.sh [soak]      with `soak`, also what only a soak needs
#
# Docker and Knot DNS are unpacked into target/ instead of being installed, because their packages would start services,
# and Docker would change the machine's firewall. Docker Compose comes from conda-forge. Without micromamba, the tests
# that need it are skipped, and say so.
set -eu
cd "$(dirname "$0")/.."

[ "$(id -u)" = 0 ] || { echo "tests/install.sh: installing packages needs root" >&2; exit 1; }

install_packages() {
    wanted="gcc libc6-dev nftables iptables iproute2 e2fsprogs procps curl git util-linux busybox-static runc docker-registry openssl pebble nghttp2-client nghttp2-server socat acl attr libcap2-bin tcpdump zstd slirp4netns uidmap python3-jsonschema python3-yaml python3-pip libdevmapper1.02.1 restic rclone bindfs fuse3"
    wanted="$wanted binutils openssh-client openssh-server chromium"
    # The tests start their own sshd. This file keeps a newly installed one from listening on the machine.
    [ -e /usr/sbin/sshd ] || install -D /dev/null /etc/ssh/sshd_not_to_be_run
    # libFuzzer is written in C++.
    [ "${1:-}" != soak ] || wanted="$wanted g++"
    missing=
    for package in $wanted; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'install ok installed' || missing="$missing $package"
    done
    [ -n "$missing" ] || return 0
    apt-get update -q
    # shellcheck disable=SC2086 # a list of words
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install -y -q --no-install-recommends $missing
}

unpack_docker() {
    folder=target/docker
    [ ! -e "$folder/complete" ] || return 0
    mkdir -p "$folder"
    packages="docker.io containerd tini"
    # Debian 13 has the client in a package of its own.
    ! apt-cache show docker-cli 2>/dev/null | grep -q '^Package:' || packages="$packages docker-cli"
    for package in $packages; do
        (cd "$folder" && apt-get -o APT::Sandbox::User=root download -q "$package")
        dpkg-deb -x "$folder/$package"_*.deb "$folder"
        rm "$folder/$package"_*.deb
    done
    ln -sf tini-static "$folder/usr/bin/docker-init"
    touch "$folder/complete"
}

unpack_knot() {
    folder=target/knot
    # The folder may have outlived the libraries.
    ! "$folder/usr/sbin/knotd" --version >/dev/null 2>&1 || return 0
    rm -rf "$folder"
    mkdir -p "$folder"
    apt-get update -q
    (cd "$folder" && apt-get -o APT::Sandbox::User=root download -q knot)
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 satisfy -y -q --no-install-recommends \
        "$(dpkg-deb -f "$folder"/knot_*.deb Depends)"
    dpkg-deb -x "$folder"/knot_*.deb "$folder"
    rm "$folder"/knot_*.deb
}

install_docker_compose() {
    folder=$PWD/target/conda
    [ ! -x "$folder/bin/docker-buildx" ] || return 0
    if command -v micromamba >/dev/null; then
        # Docker Compose leaves BuildKit builds to buildx.
        micromamba create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge \
            docker-compose=5.5.1 docker-buildx=0.34.1
    else
        echo "tests/install.sh: micromamba is not installed, so the tests that need Docker Compose are skipped" >&2
    fi
}

install_packages "$@"
unpack_docker
unpack_knot
[ -n "${DOCKER_COMPOSE:-}" ] || install_docker_compose
mkdir -p target/images
WHARFIE_IMPORT=no flock target/images/lock examples/images.sh
