#!/bin/env /bin/sh
# shellcheck shell=sh
# The program in the generated containers. /bin/probe defines the function `probe`.
#
#   program serve …      prints the probe, and runs until it gets a signal, whose number is its exit code
#   program exit CODE …  prints the probe, and exits
#   program mark NAME    leaves a file that tells who ran it, if /tmp is writable
#
# It starts through `env`, because a process that has just gained capabilities, as in dockerd's
# `exec --user 0`, hides its environment from its children until its next execve(2).
if [ "$1" = mark ]; then
    touch "/tmp/$2-by-$(id -u)-with-${A:-nothing}"
    exit 0
fi
trap '' HUP
for signal in 2 10 12 15; do
    # shellcheck disable=SC2064 # each trap keeps its own number
    trap "exit $signal" $signal
done
. /bin/probe
details() {
    printf 'arguments:'
    printf '[%s]' "$@"
    echo
    grep -sH '' /run/secrets/* /settings /etc/settings
    # A running container's files are observed from the outside, when nothing else changes them.
    [ "$1" = serve ] || for directory in /data /cache /state /host; do
        echo "files $directory:" "$directory"/*@*
    done
    # This tells the probe from those of earlier starts in the same log.
    [ "$1" != serve ] || echo "start time:$(cut -d' ' -f22 /proc/1/stat)"
}
probe | sed '$d'
details "$@"
echo probe:end
[ "$1" = serve ] || exit "$2"
sleep 100000 &
wait
