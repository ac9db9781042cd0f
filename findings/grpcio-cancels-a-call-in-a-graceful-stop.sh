#!/bin/sh
# With grpcio 1.51, a server that stops with a grace period costs an idle client one call, although another server listens.
#
# Seen with grpcio 1.51.1 (PyPI; Debian 12 has that version too) and 1.86.1. A client calls a server. A second server starts on
# the same port, and the first one begins to stop with 30 seconds of grace. Half a second later the client calls twice:
#
#     1.51.1 old CANCELLED new
#     1.86.1 old new new
#
# Clients do not retry CANCELLED. So each rolling update loses one call per idle channel, however well connections are drained.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cat >"$temp/update.py" <<'PYTHON'
import subprocess, sys, time
from concurrent.futures import ThreadPoolExecutor

import grpc

if len(sys.argv) > 1:
    name, port = sys.argv[1:]
    answer = grpc.unary_unary_rpc_method_handler(lambda *_: name.encode())
    server = grpc.server(ThreadPoolExecutor(2), handlers=[grpc.method_handlers_generic_handler("t", {"name": answer})])
    port = server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    print(port, flush=True)
    sys.stdin.read()
    stopped = server.stop(30)
    print("stopping", flush=True)
    stopped.wait()
    sys.exit()


def start(name, port):
    process = subprocess.Popen([sys.executable, __file__, name, port], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    return process, process.stdout.readline().strip()


def outcome(channel):
    try:
        return channel.unary_unary("/t/name")(b"", timeout=10).decode()
    except grpc.RpcError as error:
        return error.code().name


old, port = start("old", "0")
with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
    first = outcome(channel)
    new, _ = start("new", port)
    old.stdin.close()
    old.stdout.readline()
    time.sleep(0.5)
    print(grpc.__version__, first, outcome(channel), outcome(channel))
new.stdin.close()
new.wait(), old.wait()
PYTHON
python3 -m venv "$temp/venv"
for version in 1.51.1 1.86.1; do
    "$temp/venv/bin/pip" -q --disable-pip-version-check install --only-binary :all: "grpcio==$version"
    timeout 90 "$temp/venv/bin/python" "$temp/update.py"
done >"$temp/seen"
cat "$temp/seen"
printf '%s\n' '1.51.1 old CANCELLED new' '1.86.1 old new new' |
    cmp -s - "$temp/seen" || { echo "the behaviour has changed" >&2; exit 1; }
