#!/bin/sh
# `docker import` of an archive by GNU tar silently drops the capabilities of a file that has a second name.
#
# Seen with dockerd 20.10.24 and GNU tar 1.34 (Debian 12). Both `single` and `linked` have cap_net_raw, and `linked` has a hard link.
# The files with capabilities after `tar -x`, and in the imported image:
#
#     tar: linked second single
#     docker: single
#
# GNU tar writes extended attributes for the first name of a file only. dockerd sets the owner again for the entry of the link, and
# the kernel clears capabilities on a change of the owner. Needs root; dockerd runs in namespaces of its own.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
apt-get -o APT::Sandbox::User=root download -qq 'docker.io=20.10.24*' 'containerd=1.6.20*' 'runc=1.1.5*' 'tar=1.34*' libcap2-bin
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/root/usr/bin:$temp/root/usr/sbin:$temp/root/bin:$temp/root/sbin:$PATH" DOCKER_HOST="unix://$temp/socket"
mkdir files unpacked
for name in linked single; do
    echo text >"files/$name"
    setcap cap_net_raw+ep "files/$name"
done
ln files/linked files/second
tar --xattrs --xattrs-include='*' -C files -cf files.tar linked second single
tar --xattrs --xattrs-include='*' -C unpacked -xf files.tar
timeout 120 unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
    dockerd --data-root "$PWD/data" --exec-root "$PWD/exec" --pidfile "$PWD/pid" --host "$DOCKER_HOST" \
        --bridge none --iptables=false >log 2>&1 &
    until docker info >/dev/null 2>&1; do sleep 1; done
    docker import files.tar >/dev/null
'
with_capabilities() { getcap -r "$1" | sed 's/ .*//; s,.*/,,' | sort | xargs; }
printf 'tar: %s\ndocker: %s\n' "$(with_capabilities unpacked)" "$(with_capabilities data)" | tee seen
printf '%s\n' 'tar: linked second single' 'docker: single' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
