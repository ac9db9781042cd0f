#!/bin/sh
# A UDP flow that is moved to another server goes back to the old one, if that answers after the flow's entry was deleted.
#
# Seen with conntrack 1.4.7 and nftables 1.0.6 (Debian 12), Linux 7.3:
#
#     entry deleted, no late answer:      new
#     entry deleted, one late answer:     old
#     deleted once more, by port:         old
#
# The usual way to move the flows of a forwarded port is to change the DNAT rule and run `conntrack -D -p udp --dport PORT`.
# An answer that the old server sends after that has no entry, so it is masqueraded as a new flow. It keeps its source port,
# which is the forwarded one. From then on the client's datagrams match this entry as replies, pass no NAT rule, and keep it
# alive. The same command does not find it, because its destination port is the client's.
#
# Needs root, for three network namespaces of its own.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
apt-get -qq download conntrack=1:1.4.7-1+b2 libmnl0=1.0.4-3 libnetfilter-conntrack3=1.0.9-3 libnfnetlink0=1.0.2-2 \
    libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 nftables=1.0.6-2+deb12u2 2>/dev/null
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/root/usr/sbin:$PATH" LD_LIBRARY_PATH="$temp/root/usr/lib/$(uname -m)-linux-gnu"

cat >flow.py <<'PYTHON'
"""client 192.0.2.2 ── 192.0.2.1:7000 router ── old 10.0.0.2:7000, new 10.0.0.3:7000"""
import ctypes
import os
import select
import socket
import subprocess

libc = ctypes.CDLL(None)
CLONE_NEWNET = 0x40000000
router = os.open("/proc/self/ns/net", os.O_RDONLY)


def run(line):
    subprocess.run(line, shell=True, check=True, capture_output=True)


def neighbour(name, addresses, gateway, endpoints):
    """Returns sockets in a new namespace behind the router."""
    assert libc.unshare(CLONE_NEWNET) == 0
    run(f"ip link add eth0 up type veth peer name {name} netns /proc/{os.getpid()}/fd/{router}")
    for address in addresses:
        run(f"ip addr add {address}/24 dev eth0")
    run(f"ip route add default via {gateway}")
    sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in endpoints]
    for one, endpoint in zip(sockets, endpoints):
        one.bind(endpoint)
    assert libc.setns(router, CLONE_NEWNET) == 0
    run(f"ip addr add {gateway}/24 dev {name} && ip link set {name} up")
    return sockets


def forward_to(address):
    run(f"nft 'flush chain ip t in; add rule ip t in ip daddr 192.0.2.1 udp dport 7000 dnat to {address}'")
    run("conntrack -D -p udp --dport 7000 || true")


def ask(client):
    client.sendto(b"?", ("192.0.2.1", 7000))
    (server,), _, _ = select.select([old, new], [], [], 5)
    return "old" if server is old else "new", server.recvfrom(1)[1]


old, new = neighbour("inside", ["10.0.0.2", "10.0.0.3"], "10.0.0.1", [("10.0.0.2", 7000), ("10.0.0.3", 7000)])
first, second = neighbour("outside", ["192.0.2.2"], "192.0.2.1", [("192.0.2.2", 4001), ("192.0.2.2", 4002)])
run("echo 1 >/proc/sys/net/ipv4/ip_forward")
run("nft 'add table ip t; add chain ip t in { type nat hook prerouting priority -100; }'")
run("nft 'add chain ip t out { type nat hook postrouting priority 100; }; add rule ip t out oifname outside masquerade'")
forward_to("10.0.0.2")
ask(first)
_, asker = ask(second)
forward_to("10.0.0.3")
print("entry deleted, no late answer:     ", ask(first)[0])
old.sendto(b"!", asker)
second.settimeout(5)
second.recv(1)
print("entry deleted, one late answer:    ", ask(second)[0])
forward_to("10.0.0.3")
print("deleted once more, by port:        ", ask(second)[0])
PYTHON
unshare --net python3 flow.py | tee seen
[ "$(awk '{ printf "%s ", $NF }' seen)" = "new old old " ]
