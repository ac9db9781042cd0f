#!/bin/sh
# Docker Compose drops a size that YAML reads as a float, so the container gets no limit.
#
# Seen with docker-compose 5.5.1 (conda-forge). `config` exits with 0 and prints no warning:
#
#     10000000 -> mem_limit: "10000000"
#     "1e7" -> mem_limit: "10000000"
#     1e7 -> nothing
#     10000000.0 -> nothing
#
# The schema allows any number for `mem_limit`. Generators that compute a limit, such as half of a host's memory, write
# the last form.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 >/dev/null
for size in 10000000 '"1e7"' 1e7 10000000.0; do
    printf 'services:\n  app:\n    image: app\n    mem_limit: %s\n' "$size" >"$temp/compose.yaml"
    "$temp/env/bin/docker-compose" -p sizes -f "$temp/compose.yaml" config >"$temp/config" 2>&1
    echo "$size -> $(grep -o 'mem_limit.*' "$temp/config" || echo nothing)"
done >"$temp/seen"
cat "$temp/seen"
printf '%s\n' '10000000 -> mem_limit: "10000000"' '"1e7" -> mem_limit: "10000000"' '1e7 -> nothing' '10000000.0 -> nothing' |
    cmp -s - "$temp/seen" || { echo "the behaviour has changed" >&2; exit 1; }
