#!/bin/sh
# Prepares a directory for `docker plugin create`, with this machine's rclone.
set -eu
mkdir -p "$1/rootfs/mnt" "$1/rootfs/tmp"
cd "$1"
programs="/usr/bin/rclone /usr/bin/fusermount"
for file in $programs $(ldd $programs | grep -o '/[^ ]* ' | sort -u); do
    cp -L --parents "$file" rootfs
done
ln -s fusermount rootfs/usr/bin/fusermount3
cat >config.json <<'JSON'
{
  "description": "rclone",
  "entrypoint": ["rclone", "serve", "docker", "--base-dir=/mnt", "--cache-dir=/tmp"],
  "args": {"name": "args", "settable": ["value"], "value": []},
  "env": [{"name": "FIXED", "value": "1"}, {"name": "RCLONE_VERBOSE", "settable": ["value"], "value": "0"}],
  "interface": {"socket": "rclone.sock", "types": ["docker.volumedriver/1.0"]},
  "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
  "mounts": [{"name": "files", "source": "/srv", "destination": "/files", "type": "bind", "options": ["rbind"], "settable": ["source"]}],
  "network": {"type": "host"},
  "propagatedMount": "/mnt"
}
JSON
