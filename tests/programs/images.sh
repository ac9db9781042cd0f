#!/bin/sh
# Makes the images that only a soak of tests/programs needs, from Debian packages, and imports them.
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

make_etcd() { plain etcd etcd-server etcd-client; }
make_gunicorn() { plain gunicorn gunicorn; }
make_haproxy() { plain haproxy haproxy; }
make_java() { plain java default-jre-headless; }
make_mariadb() { plain mariadb mariadb-server-core mariadb-client-core; }
make_memcached() { plain memcached memcached libmemcached-tools; }
make_mosquitto() { plain mosquitto mosquitto mosquitto-clients; }
make_pgbouncer() { plain pgbouncer pgbouncer; }
make_rclone() { plain rclone rclone fuse3; }

import_etcd() { import etcd etcd; }
import_gunicorn() { import gunicorn gunicorn; }
import_haproxy() { import haproxy haproxy --change 'STOPSIGNAL SIGUSR1'; }
import_java() { import java java; }
import_mariadb() { import mariadb mariadb; }
import_memcached() { import memcached memcached --change 'USER nobody'; }
import_mosquitto() { import mosquitto mosquitto; }
import_pgbouncer() { import pgbouncer pgbouncer --change 'USER nobody'; }
import_rclone() { import rclone rclone; }

: "${1:?name at least one image}"
. "$repository/examples/images.sh"
