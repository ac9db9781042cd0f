#!/bin/sh
# On a Unix socket of type SOCK_SEQPACKET, "connection reset" is reported before the messages that the peer has sent.
#
# Seen with Linux 7.3, through Python 3.12.11 (conda-forge):
#
#     SOCK_STREAM     first second reset end
#     SOCK_SEQPACKET  reset first second end
#
# A process that closes its socket without having read all input resets the connection. A stream delivers its data and then
# the error. With SOCK_SEQPACKET, the error comes first, and the messages follow only if the reader goes on. A reader that
# stops at the error, as is right for a stream, loses everything that was queued. unix(7) does not mention the order.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
micromamba create -q -y -p "$temp/env" -c conda-forge python=3.12.11 >/dev/null
env/bin/python - <<'END' | tee seen
import socket

for kind in socket.SOCK_STREAM, socket.SOCK_SEQPACKET:
    reader, peer = socket.socketpair(socket.AF_UNIX, kind)
    reader.send(b"unread")
    peer.send(b"first ")
    peer.send(b"second")
    peer.close()
    events = []
    for _ in range(4):
        try:
            events.append(reader.recv(6).decode().strip() or "end")
        except ConnectionResetError:
            events.append("reset")
    print(f"{kind.name:15}", *events)
END
printf '%s\n' 'SOCK_STREAM     first second reset end' 'SOCK_SEQPACKET  reset first second end' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
