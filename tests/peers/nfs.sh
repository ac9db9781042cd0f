#!/usr/bin/env bash
# A volume on the kernel's NFS fails over between nodes, and a server that hangs holds up nothing else. Runs in a virtual
# machine, because not every kernel has NFS.
. "$(dirname "$0")/support/guest.sh"
guest_boot
cp "$support/failover.sh" "$share/failover"

guest <<'DONE'
. /share/failover
modprobe -a overlay vxlan nf_tables nft_ct nft_nat nft_masq nft_chain_nat nfsv4
make_cluster /share/box.tar
# An emulated CPU misses heartbeats.
works "the heartbeat is slower" on 1 wharfie cluster update --dispatcher-heartbeat 5s
mkdir /export
echo '/export *(rw,sync,no_root_squash,no_subtree_check,fsid=0)' >/etc/exports
printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >/etc/nfs.conf
works "the server starts" systemctl start nfs-server
check_failover "{driver_opts: {type: nfs, o: 'addr=$server,vers=4', device: ':/'}}"
check_hanging_server 2049
remove_cluster
DONE
verdict
