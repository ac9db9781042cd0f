#!/bin/sh
# conda-forge's docker-buildx reports the version `v0.0.0+unknown`, so conda-forge's Docker Compose refuses to build with it.
#
# Seen with docker-buildx 0.34.1 and docker-compose 5.5.1 (both from conda-forge):
#
#     github.com/docker/buildx v0.0.0+unknown
#     compose build requires buildx 0.17.0 or later
#
# The package does not set the version when it links the program. The refusal comes before the build, so a server that only
# answers `/_ping` stands in for the engine.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 docker-buildx=0.34.1 >/dev/null
export DOCKER_CONFIG="$temp/config" DOCKER_HOST="unix://$temp/socket"
mkdir -p config/cli-plugins
ln -s "$temp/env/bin/docker-buildx" config/cli-plugins/
echo 'FROM scratch' >Dockerfile
echo 'services: {app: {build: .}}' >compose.yaml
env/bin/docker-buildx version | xargs >seen
python3 - >>seen 2>&1 <<'END'
import http.server, socketserver, subprocess, threading

class Engine(http.server.BaseHTTPRequestHandler):
    def do_HEAD(self):
        self.send_response_only(200 if self.path.endswith("/_ping") else 404)
        self.send_header("Api-Version", "1.44")
        self.send_header("Builder-Version", "2")
        self.end_headers()
    do_GET = do_HEAD

server = socketserver.UnixStreamServer("socket", Engine)
threading.Thread(target=server.serve_forever, daemon=True).start()
subprocess.run(["env/bin/docker-compose", "--progress", "quiet", "-p", "app", "build"], timeout=60)
END
cat seen
printf '%s\n' 'github.com/docker/buildx v0.0.0+unknown' 'compose build requires buildx 0.17.0 or later' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
