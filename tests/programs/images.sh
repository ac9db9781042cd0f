#!/bin/sh
# Makes the images that only a soak of tests/programs needs, from Debian packages, and imports them. MongoDB and Traefik
# are not in Debian: they come from conda-forge, and need micromamba.
#
#   tests/programs/images.sh NAME…
#
# This file only has the recipes. examples/images.sh runs them, and describes the requirements and the variables.
set -eu

repository=$(cd "$(dirname "$0")/../.." && pwd)
: "${WHARFIE_IMAGES:=$repository/target/images}"

# plain NAME PACKAGE…: an image that needs nothing besides its packages.
plain() {
    rootfs "$@"
    pack "$1"
}

# conda NAME PACKAGE=VERSION PROGRAM: adds one program from conda-forge, and the libraries that it loads from there.
conda() {
    prefix=$out/$1.conda
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$2"
    mkdir -p "$root/usr/local/bin" "$root/usr/local/lib"
    strip -o "$root/usr/local/bin/$3" "$prefix/bin/$3"
    for library in $(ldd "$prefix/bin/$3" 2>/dev/null | grep -o "$prefix/[^ ]*"); do
        strip -o "$root/usr/local/lib/${library##*/}" "$library"
    done
    rm -rf "$prefix"
}

make_mongo() {
    rootfs mongo libc6
    conda mongo mongodb=8.0.23 mongod
    mkdir -p "$root/data/db"
    pack mongo
}

make_rabbitmq() {
    rootfs rabbitmq rabbitmq-server
    account "$root" rabbitmq 999 /var/lib/rabbitmq
    mkdir -p "$root/var/lib/rabbitmq" "$root/var/log/rabbitmq" "$root/etc/rabbitmq"
    echo '[rabbitmq_management].' >"$root/etc/rabbitmq/enabled_plugins"
    chown -R 999:999 "$root/var/lib/rabbitmq" "$root/var/log/rabbitmq" "$root/etc/rabbitmq"
    pack rabbitmq
}

make_traefik() {
    rootfs traefik libc6
    conda traefik traefik=3.7.1 traefik
    pack traefik
}

make_drivers() {
    rootfs drivers python3-minimal python3-pika python3-pymongo libnats3.4
    # The client starts Python for each request.
    chroot "$root" python3 -m compileall -q /usr/lib/python3 /usr/lib/python3.11
    pack drivers
}

make_etcd() { plain etcd etcd-server etcd-client; }
make_gunicorn() { plain gunicorn gunicorn; }
make_haproxy() { plain haproxy haproxy; }
make_java() { plain java default-jre-headless; }
make_mariadb() { plain mariadb mariadb-server-core mariadb-client-core; }
make_memcached() { plain memcached memcached libmemcached-tools; }
make_mosquitto() { plain mosquitto mosquitto mosquitto-clients; }
make_nats() { plain nats nats-server; }
make_pgbouncer() { plain pgbouncer pgbouncer; }
make_rclone() { plain rclone rclone fuse3; }
make_sentinel() { plain sentinel redis-sentinel; }

import_drivers() { import drivers drivers; }
import_etcd() { import etcd etcd; }
import_gunicorn() { import gunicorn gunicorn; }
import_haproxy() { import haproxy haproxy --change 'STOPSIGNAL SIGUSR1'; }
import_java() { import java java; }
import_mariadb() { import mariadb mariadb; }
import_memcached() { import memcached memcached --change 'USER nobody'; }
import_mongo() { import mongo mongo:8 --change 'VOLUME /data/db' --change 'EXPOSE 27017'; }
import_mosquitto() { import mosquitto mosquitto; }
import_nats() { import nats nats:2.9 --change 'ENTRYPOINT ["nats-server"]' --change 'EXPOSE 4222 6222 8222'; }
import_pgbouncer() { import pgbouncer pgbouncer --change 'USER nobody'; }
import_rabbitmq() {
    import rabbitmq rabbitmq:3-management --change 'CMD ["/usr/lib/rabbitmq/bin/rabbitmq-server"]' --change 'USER rabbitmq' \
        --change 'ENV HOME=/var/lib/rabbitmq RABBITMQ_LOGS=- LANG=C.UTF-8' --change 'VOLUME /var/lib/rabbitmq' \
        --change 'EXPOSE 5672 15672'
}
import_rclone() { import rclone rclone; }
import_sentinel() { import sentinel redis-sentinel:7; }
import_traefik() { import traefik traefik:v3 --change 'ENTRYPOINT ["traefik"]' --change 'EXPOSE 80'; }

: "${1:?name at least one image}"
. "$repository/examples/images.sh"
