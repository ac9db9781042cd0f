# A command that fails ends the session, unless its result is a fact.
set -efu
cd "$DIRECTORY"
export DOCKER_CONFIG="$DIRECTORY/docker"
mkdir "$DOCKER_CONFIG"

docker() { "$DOCKER" "$@"; }
compose() { "$COMPOSE" "$@"; }

# fact NAME COMMAND...: prints the command's output on one line.
fact() {
    name=$1
    shift
    value=$("$@")
    echo "$name:" $value
}

# said TEXT: prints whether the file `output` has the text.
said() { grep -q "$1" output && echo yes || echo no; }

# status NAME COMMAND...: prints the command's exit code, and leaves its output in the file `output`.
status() {
    name=$1
    shift
    code=0
    "$@" >output 2>&1 || code=$?
    echo "$name exit code: $code"
}

# within TRIES COMMAND...: waits until the command succeeds.
within() {
    tries=$1
    shift
    until "$@" >/dev/null 2>&1; do
        tries=$((tries - 1))
        [ "$tries" -gt 0 ] || return 1
        sleep 0.2
    done
}

# service ATTRIBUTES: writes a project with the service `a`.
service() {
    echo "services: {a: {image: 'busybox:1.35', command: sleep 1000000, network_mode: none, $1}}" >compose.yaml
}
