#!/bin/sh
# A client behind DNAT never learns the path MTU of a bridged VXLAN tunnel.
#
# Seen with Linux 7.3 and nftables 1.0.6 (Debian 12). The tunnel has an MTU of 1450, but its path carries only 1400:
#
#     routed:      the client learns 1400
#     translated:  the client learns 1500
#
# The tunnel answers an oversized packet with "fragmentation needed". In a trace, that error is translated like the original
# packet, so its destination becomes the server. The likely cause: it is built in the same buffer, with its conntrack entry.
#
# Needs root, for network namespaces of its own, and iproute2.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
apt-get -qq download libmnl0=1.0.4-3 libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 nftables=1.0.6-2+deb12u2 2>/dev/null
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/root/usr/sbin:$PATH" LD_LIBRARY_PATH="$temp/root/usr/lib/$(uname -m)-linux-gnu"

cat >client.py <<'PYTHON'
import socket
import time

IP_MTU = 14
for title, address in [("routed:", "10.9.0.2"), ("translated:", "192.0.2.1")]:
    client = socket.socket(type=socket.SOCK_DGRAM)
    client.connect((address, 7))
    client.send(bytes(1400))
    time.sleep(1)
    client.connect((address, 7))
    print(f"{title:12} the client learns {client.getsockopt(socket.IPPROTO_IP, IP_MTU)}")
PYTHON

unshare --net --pid --fork --mount-proc sh -eu >seen <<'SHELL'
unshare --net sleep 60 &
client=$!
sleep 1
ip -batch - <<IP
link add outside up type veth peer name eth0 netns $client
addr add 192.0.2.1/24 dev outside
link add bridge0 up type bridge
addr add 10.9.0.1/24 dev bridge0
link add tunnel up mtu 1450 master bridge0 type vxlan id 1 remote 192.0.2.9 dstport 4789
route add 192.0.2.9 dev outside mtu 1450
neigh add 10.9.0.2 lladdr 02:00:00:00:00:02 dev bridge0
IP
echo 1 >/proc/sys/net/ipv4/ip_forward
nft 'add table ip t; add chain ip t pre { type nat hook prerouting priority -100; }; add rule ip t pre ip daddr 192.0.2.1 dnat to 10.9.0.2'
nsenter --net="/proc/$client/ns/net" sh -ec '
    ip link set eth0 up; ip addr add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1; sleep 2; python3 client.py'
SHELL
cat seen
diff - seen <<'EXPECTED'
routed:      the client learns 1400
translated:  the client learns 1500
EXPECTED
