#!/usr/bin/env bash
# Testcontainers for Python and Node, with Ryuk's protocol served by an image that is built here.
#
# Installs pinned versions into a temporary directory. Needs what support/node.sh needs, python3 with venv, node with npm, and the
# registries PyPI and npm.
. "$(dirname "$0")/support/node.sh"
. "$(dirname "$0")/support/checks.sh"

install() {
    python3 -m venv "$temp/venv" && "$temp/venv/bin/pip" install -q --disable-pip-version-check docker==7.2.0 testcontainers==4.15.0 || return
    (cd "$temp" && npm install --silent --no-audit --no-fund --ignore-scripts testcontainers@10.28.0)
}

ryuk() {
    WHARFIE="$wharfie" WHARFIE_HOST="$DOCKER_HOST" WHARFIE_IMAGES="$top/target/images" "$top/examples/images.sh" python >/dev/null || return
    printf '%s\n' 'FROM python:3.11' 'COPY ryuk.py /' 'CMD ["python3", "/ryuk.py"]' >"$temp/ryuk.dockerfile"
    DOCKER_BUILDKIT=0 docker build -q -t ryuk:1 -f "$temp/ryuk.dockerfile" "$top/tests/peers/clients" >/dev/null 2>&1
}

# Leftovers of sessions. Ryuk's own container is eventually removed too.
left() { docker ps -aq --filter label=org.testcontainers=true; docker network ls -q --filter label=org.testcontainers=true; }
nothing_left() { [ -z "$(left)" ]; }
SOON_LIMIT=30

# is_removed LANGUAGE: checks that Ryuk cleans up a few seconds after the client has exited.
is_removed() {
    works "a container and a network are left ($1)" [ -n "$(left)" ]
    soon "Ryuk removes them ($1)" nothing_left
}

node_start
install || { echo "the clients cannot be installed"; exit 1; }
ryuk || { echo "the image of Ryuk cannot be made"; exit 1; }
export RYUK_CONTAINER_IMAGE=ryuk:1 RYUK_RECONNECTION_TIMEOUT=1s HOME=$temp PATH=$temp/bin:$PATH
cp "$top"/tests/peers/clients/use_testcontainers.* "$temp"
mkdir "$temp/image" "$temp/bin"
ln -s "${DOCKER_COMPOSE:-$top/target/conda/bin/docker-compose}" "$temp/bin/docker-compose"
printf 'FROM busybox:1.35\nARG WORD\nCMD ["sh", "-c", "echo built; exec sleep 1000000"]\n' >"$temp/image/Dockerfile"
printf 'services: {web: {image: "busybox:1.35", command: httpd -f -p 80, ports: [80]}}\n' >"$temp/compose.yaml"
cd "$temp" || exit 1

is "Testcontainers for Python" "port: 200
exec: 3 b'hello\n'
mount: 0
network: 0
image: built" "$(in_node timeout 120 venv/bin/python use_testcontainers.py 2>errors || tail -n 5 errors)"
is "a test for Python that ends without cleaning" left "$(in_node timeout 60 venv/bin/python use_testcontainers.py leave 2>errors || tail -n 5 errors)"
is_removed Python

is "Testcontainers for Node" "copy: copied
exec: 3
port: 200
commit: 71
waits: true
network: 0
image: true
compose: 0" "$(in_node timeout 200 node use_testcontainers.js 2>errors || tail -n 5 errors)"
is "a test for Node that ends without cleaning" "left: true" "$(in_node timeout 60 node use_testcontainers.js leave 2>errors || tail -n 5 errors)"
is_removed Node
verdict
