#!/bin/sh
# On Linux, Docker Compose does not mount a declared volume whose name is one letter: it reads `v:/data` as a path on a
# Windows drive.
#
# Seen with docker-compose 5.5.1 (conda-forge). `config` exits with 0, prints no warning, and makes an anonymous volume:
#
#     vv:/data -> source: vv target: /data
#     v:/data -> target: v:/data
#
# The schema allows such a name, and the top-level volume is dropped as unused.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 >/dev/null
for name in vv v; do
    printf 'services:\n  app:\n    image: app\n    volumes: ["%s:/data"]\nvolumes:\n  %s:\n' "$name" "$name" >"$temp/compose.yaml"
    "$temp/env/bin/docker-compose" -p drives -f "$temp/compose.yaml" config >"$temp/config" 2>&1
    echo "$name:/data -> $(grep -oE '(source|target): .*' "$temp/config" | paste -sd ' ')"
done >"$temp/seen"
cat "$temp/seen"
printf '%s\n' 'vv:/data -> source: vv target: /data' 'v:/data -> target: v:/data' |
    cmp -s - "$temp/seen" || { echo "the behaviour has changed" >&2; exit 1; }
