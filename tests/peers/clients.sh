#!/usr/bin/env bash
# Unmodified Docker clients: the docker CLI (including Debian's), Docker Compose 5 and 1, and what docker-py's own tests leave out.
#
# Installs pinned versions into a temporary directory. Needs what support/node.sh needs, python3 with venv, and the registry PyPI.
# Prints a line for each check; the exit code says whether all passed.
. "$(dirname "$0")/support/node.sh"
compose=${DOCKER_COMPOSE:-$top/target/conda/bin/docker-compose}
failed=0

# is WHAT EXPECTED COMMAND…: runs it in the node's network, where its published ports are.
is() {
    local what=$1 expected=$2 said
    shift 2
    said=$(cd "$temp" && in_node timeout 120 "$@" 2>"$temp/errors" | tr -d '\r\000')
    if [ "$said" = "$expected" ]; then
        echo "ok      $what"
    else
        failed=1
        printf 'FAILED  %s\n  expected: %s\n  said: %s\n' "$what" "$expected" "$said"
        tail -n 5 "$temp/errors"
    fi
}

install() {
    python3 -m venv "$temp/new" && "$temp/new/bin/pip" install -q --disable-pip-version-check \
        docker==7.2.0 || return
    # Its own requirements list pins versions that no longer build.
    python3 -m venv "$temp/old" && "$temp/old/bin/pip" install -q --disable-pip-version-check --no-deps \
        docker-compose==1.29.2 docker==5.0.3 PyYAML==6.0.2 dockerpty==0.4.1 docopt==0.6.2 jsonschema==3.2.0 \
        python-dotenv==0.21.1 texttable==1.7.0 websocket-client==0.59.0 distro==1.9.0 requests==2.31.0 urllib3==1.26.20 \
        certifi==2025.1.31 charset-normalizer==3.4.1 idna==3.10 six==1.17.0 attrs==25.1.0 pyrsistent==0.20.0 setuptools==70.3.0 || return
    # Its `docker build` speaks BuildKit's protocol without a plugin.
    (cd "$temp" && apt-get -o APT::Sandbox::User=root download -q docker.io >/dev/null && dpkg-deb -x docker.io_*.deb debian)
}

node_start
install || { echo "the clients cannot be installed"; exit 1; }

docker run -d --name base busybox:1.35 sleep 1000000 >/dev/null
is "docker exec" hi docker exec base echo hi
is "docker context" base env -u DOCKER_HOST DOCKER_CONFIG="$temp/contexts" sh -c \
    "docker context create wharfie --docker host=$DOCKER_HOST >&2 && docker context use wharfie >&2 && docker ps --format {{.Names}}"
mkdir "$temp/context"
printf 'FROM busybox:1.35\nCOPY . /context\nRUN --mount=type=secret,id=word cat /run/secrets/word >/word\n' >"$temp/context/Dockerfile"
echo secret >"$temp/word"
is "docker build of Debian, with BuildKit" secret sh -c \
    'DOCKER_BUILDKIT=1 debian/usr/bin/docker build -q --secret id=word,src=word -t built context >/dev/null && docker run --rm built cat /word'
is "docker exec passes input on" typed sh -c 'echo typed | docker exec -i base cat'
is "docker exec of what is not there" 127 sh -c 'docker exec base nosuch >/dev/null; echo $?'
is "docker start -a shows the next run" "again again" sh -c 'echo $(docker run --name job busybox:1.35 echo again; docker start -a job)'
is "a terminal has its size from the start" "41 133" \
    script -qec 'stty rows 41 cols 133; docker run --rm -it busybox:1.35 stty size' /dev/null

cat >"$temp/compose.yaml" <<'YAML'
name: two
services:
  db: {image: "busybox:1.35", command: sleep 1000000, volumes: ["data:/data"], networks: {net: {ipv4_address: 10.20.0.5}}}
  web: {image: "busybox:1.35", command: sleep 1000000, links: ["db:store"], volumes_from: [db], configs: [words], networks: [net]}
  once: {image: "busybox:1.35", command: "true", profiles: [jobs], networks: [net]}
configs: {words: {content: from the file}}
volumes: {data: {}}
networks: {net: {ipam: {config: [{subnet: 10.20.0.0/24}]}}}
YAML
is "Compose 5: up with a config of its own" "from the file" sh -c "$compose up -d >&2 && $compose exec -T web cat /words"
is "Compose 5: recreates with a fixed address" 0 sh -c "$compose up -d --force-recreate >&2; echo \$?"
is "Compose 5: links and volumes_from" /data sh -c "$compose exec -T web sh -c 'ping -c1 -W2 store >&2 && ls -d /data'"
is "Compose 5: down beside an ended job" 0 sh -c "$compose --profile jobs up once >&2; $compose down -t0 >&2; echo \$?"
is "Compose 5: down of the rest" 0 sh -c "$compose --profile jobs down -v -t0 >&2; echo \$?"

cat >"$temp/docker-compose.yml" <<'YAML'
version: "2.4"
services:
  db: {image: "busybox:1.35", command: sleep 1000000, volumes: ["data:/data"]}
  web: {image: "busybox:1.35", command: sleep 1000000, links: ["db:store"], volumes_from: [db]}
volumes: {data: {}}
YAML
old="$temp/old/bin/docker-compose -p one -f docker-compose.yml"
is "Compose 1: up, and run beside it" /data sh -c "$old up -d >&2 && $old run -T --rm web ls -d /data"
is "Compose 1: down" 0 sh -c "$old down -v -t0 >&2; echo \$?"

cat >"$temp/sdk.py" <<'PYTHON'
import docker

client = docker.from_env()
base = client.containers.get("base")
print(sum(base.exec_run("echo hi").output != b"hi\n" for _ in range(50)), "lost")
typed = client.containers.run("busybox:1.35", "cat", tty=True, stdin_open=True, detach=True)
stream = typed.attach_socket(params={"stdin": 1, "stdout": 1, "stream": 1, "detachKeys": "ctrl-p"})
stream._sock.settimeout(10)
stream._sock.sendall(b"\x10")
print(stream._sock.recv(10))
typed.reload()
print(typed.status)
PYTHON
is "docker-py: no output of exec is lost, keys detach" "0 lost
b''
running" "$temp/new/bin/python" sdk.py

exit $failed
