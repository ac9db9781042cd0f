hook="[{command: [sh, -c, 'echo flush \$\$((1 + 1)) failed; exit 3']}]"
state() { docker ps --all --format '{{.State}}'; }
remove() { docker ps --all --quiet | xargs -r "$DOCKER" rm --force >&2; }

# try NAME TEXT COMMAND...: runs a command on the started project, and looks for the text in its output.
try() {
    case=$1 text=$2
    shift 2
    compose up -d >&2
    status "$case" compose "$@"
    fact "$case output" said "$text"
    fact "$case state" state
    remove
}
service "init: true, pre_stop: $hook"
for command in stop restart "rm -sf" down kill; do
    try "pre_stop $command" "flush 2 failed" $command
done
try "update up" "flush 2 failed" up -d --force-recreate
try "update scale" "flush 2 failed" scale a=0

service "stop_grace_period: 1s"
try "killed stop" "was killed" stop
try "no grace period" "was killed" stop -t 0

service "init: true, post_start: $hook"
status "post_start up" compose up -d
fact "post_start up output" said "flush 2 failed"
fact "post_start up state" state
compose down >&2
