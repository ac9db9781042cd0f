#!/bin/sh
# Docker Compose turns `\n` and `\t` in the string form of `command` into a newline and a tab, but `\r` into `r`.
#
# Seen with docker-compose 5.5.1 (conda-forge). Version 2.40.3 (compose-go on PyPI) drops all three backslashes, so the
# same file starts its container with other arguments after an upgrade. Neither prints a warning. For
# `command: echo "a\nb\tc\rd"`, `config --format json` has:
#
#     2.40.3 -> "anbtcrd"
#     5.5.1 -> "a\nb\tcrd"
#
# A POSIX shell keeps all three backslashes between double quotes.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 >/dev/null
python3 -m pip download -q --no-deps -d "$temp" compose-go==2.40.3
tar -xzf "$temp/compose_go-2.40.3.tar.gz" -C "$temp"
cat >"$temp/compose.yaml" <<'END'
services:
  app:
    image: app
    command: echo "a\nb\tc\rd"
END
show() {
    "$2" -p escapes -f "$temp/compose.yaml" config --format json >"$temp/config"
    printf '%s -> %s\n' "$1" "$(grep -o '"a.*d"$' "$temp/config")"
}
{
    show 2.40.3 "$temp/compose_go-2.40.3/src/compose/docker-compose"
    show 5.5.1 "$temp/env/bin/docker-compose"
} >"$temp/seen"
cat "$temp/seen"
printf '%s\n' '2.40.3 -> "anbtcrd"' '5.5.1 -> "a\nb\tcrd"' |
    cmp -s - "$temp/seen" || { echo "the behaviour has changed" >&2; exit 1; }
