#!/usr/bin/env bash
# A volume on GlusterFS, and one on CephFS through FUSE, fails over between nodes.
# Needs Debian's glusterfs-server, ceph-mon, ceph-osd, ceph-mds and ceph-fuse.
set -u
top=$(realpath "$(dirname "$0")/../..")
# All servers end with this PID namespace.
[ $$ = 1 ] || exec unshare --net --mount --uts --pid --fork --kill-child --mount-proc "$0"
SOON_LIMIT=90
. "$top/tests/peers/support/checks.sh"
. "$top/tests/peers/support/failover.sh"
for directory in /run /var/log /var/lib/glusterd /etc/ceph /var/lib/ceph; do mount --mkdir -t tmpfs none $directory; done
mkdir -p /run/bin /run/ceph /var/log/glusterfs /var/log/ceph /run/cephfs
ln -s "$(realpath "${WHARFIE:-$top/target/debug/wharfie}")" /run/bin/wharfie
PATH=/run/bin:$PATH
make_cluster "$top/target/images/busybox.tar"

glusterd
works "a GlusterFS volume is created" gluster --mode=script volume create v "$server:$work/brick" force
works "it is started" gluster volume start v
check_failover "{driver_opts: {type: glusterfs, device: '$server:/v'}}"
check_hanging_server 24007

start_ceph() {
    cat >/etc/ceph/ceph.conf <<FILE
[global]
fsid = $(cat /proc/sys/kernel/random/uuid)
mon host = $server
public network = 10.77.0.0/24
auth cluster required = none
auth service required = none
auth client required = none
osd objectstore = memstore
osd pool default size = 1
mon data avail crit = 0
FILE
    mkdir -p /var/lib/ceph/{mon/ceph-a,osd/ceph-0,mds/ceph-a} && ceph-mon -i a --mkfs && ceph-mon -i a &&
        timeout 60 ceph osd create && ceph-osd -i 0 --mkfs && ceph-osd -i 0 &&
        ceph osd pool create data 1 && ceph osd pool create metadata 1 && ceph fs new fs metadata data && ceph-mds -i a
}
start_ceph >"$work/ceph.log" 2>&1 || fail "Ceph starts" "$(cat "$work/ceph.log")"
for n in 2 3; do soon "host $n mounts CephFS" on $n ceph-fuse /run/cephfs; done
check_failover "{driver_opts: {type: none, o: bind, device: /run/cephfs}, x-wharfie: {shared: true}}"
remove_cluster
verdict
