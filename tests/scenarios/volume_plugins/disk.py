"""A volume plugin with global scope. It attaches its only disk to one host at a time, as block storage does."""
import http.server
import json
import pathlib
import socketserver
import sys

storage = pathlib.Path(sys.argv[1])
holder = storage / "holder"


def answer(method, request):
    if method == "Mount" and holder.exists():
        (storage / "conflict").touch()
        return {"Err": "attached to another host"}
    if method == "Mount":
        holder.write_text(request["ID"])
    if method == "Unmount" and (storage / "busy").exists():
        return {"Err": "busy"}
    if method == "Unmount":
        holder.unlink()
    return {"Implements": ["VolumeDriver"], "Capabilities": {"Scope": "global"}, "Mountpoint": str(storage / "files")}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        body = json.dumps(answer(self.path.split(".")[-1], request))
        self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{body}".encode())


socketserver.UnixStreamServer("/run/docker/plugins/disk.sock", Handler).serve_forever()
