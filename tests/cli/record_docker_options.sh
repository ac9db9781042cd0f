#!/bin/sh
# Records the options in the --help of `docker` from the PATH, for the test in cli/crates/commands/src/cli.rs.
set -eu

commands() {
    "$@" --help | sed -n '/Commands:$/,/^$/s/^  \([a-z-]*\).*/\1/p'
}

# Prints `NAME: OPTIONS` for a command line.
record() {
    name=$1
    shift
    options=$("$@" --help | sed -nE 's/^ {2,6}((-[A-Za-z]), )?(--[a-z0-9-]+).*/\2 \3/p' | xargs)
    echo "$name: $options" | sed 's/ $//'
}

{
    echo "# Written by record_docker_options.sh: docs/reference/commands.md names the versions."
    for group in container image network node secret system volume; do
        for command in $(commands docker "$group"); do
            record "$group $command" docker "$group" "$command"
        done
    done
    record login docker login
    record logout docker logout
} >"$(dirname "$0")/docker_options.txt"
