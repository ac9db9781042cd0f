#!/bin/sh
# An nftables transaction that replaces a DNAT map with an identical one makes some connections fail.
#
# Seen with nftables 1.0.6 (Debian 12), Linux 7.3, on two cores:
#
#     rule with an anonymous map replaced:   refused
#     rules without a map replaced:          served
#     table with a named map recreated:      refused
#     table with a named map refilled:       served
#
# "refused" means that a connection to the forwarded port was not translated, although the port is forwarded both before and
# after each transaction. `dnat to numgen inc mod N map { ... }` is the documented way to balance connections, and a
# transaction is documented as atomic. The likely cause: a packet that is already in the old rule finds its map empty.
#
# Needs root, for a network namespace of its own, and at least two cores. Takes up to a minute.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
apt-get -qq download libmnl0=1.0.4-3 libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 nftables=1.0.6-2+deb12u2 2>/dev/null
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$temp/root/usr/sbin:$PATH" LD_LIBRARY_PATH="$temp/root/usr/lib/$(uname -m)-linux-gnu"

cat >replace.py <<'PYTHON'
import socket
import struct
import subprocess

TABLE = "add table ip t; add chain ip t out { type nat hook output priority -100; }"
RULE = "add rule ip t out tcp dport 8080"
ANONYMOUS = f"{RULE} dnat to numgen inc mod 2 map {{ 0 : 127.0.0.2, 1 : 127.0.0.2 }}"
PLAIN = f"{RULE} numgen inc mod 2 0 dnat to 127.0.0.2; {RULE} dnat to 127.0.0.2"
NAMED = (
    "add map ip t m { type inet_service : ipv4_addr; }; add element ip t m { 8080 : 127.0.0.2 }; "
    f"{RULE} dnat to tcp dport map @m"
)


def measure(title, removal, rules):
    subprocess.run(["nft", f"flush ruleset; {TABLE}; {rules}"], check=True)
    writer = subprocess.Popen(["sh", "-c", 'yes "$0" | timeout 15 nft -i', f"{removal}; {rules}"])
    result = "served"
    while writer.poll() is None:
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            try:
                client.connect(("127.0.0.1", 8080))
            except ConnectionRefusedError:
                result = "refused"
                continue
            accepted, _ = server.accept()
        accepted.close()
    print(f"{title + ':':38} {result}", flush=True)


subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
server = socket.create_server(("127.0.0.2", 8080))
measure("rule with an anonymous map replaced", "flush chain ip t out", ANONYMOUS)
measure("rules without a map replaced", "flush chain ip t out", PLAIN)
measure("table with a named map recreated", f"delete table ip t; {TABLE}", NAMED)
measure("table with a named map refilled", "flush table ip t; flush map ip t m", NAMED)
PYTHON
unshare --net python3 replace.py 2>&1 | tee seen
[ "$(awk '{ printf "%s ", $NF }' seen)" = "refused served refused served " ]
