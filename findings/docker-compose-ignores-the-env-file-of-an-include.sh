#!/bin/sh
# Docker Compose applies the `.env` of an included project to `environment: [NAME]`, but not to the mapping or to `env_file`.
#
# Seen with docker-compose 5.5.1 (conda-forge). `sub/.env` sets LIST, MAP and FILE. `config` exits with 0 both times:
#
#     sub/compose.yaml: DERIVED: set LIST: set MAP: set
#     compose.yaml: DERIVED: unset LIST: set MAP: null
#
# `compose.yaml` only includes `sub/compose.yaml`. The specification says that each included file is loaded as a project of
# its own, and that the list and the mapping are two notations for the same thing.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
micromamba create -q -y -p "$temp/env" -c conda-forge docker-compose=5.5.1 >/dev/null
mkdir sub
echo 'include: [sub/compose.yaml]' >compose.yaml
printf '%s=set\n' LIST MAP FILE >sub/.env
cat >sub/app.env <<'END'
DERIVED=${FILE:-unset}
END
cat >sub/compose.yaml <<'END'
services:
  file: {image: app, env_file: app.env}
  list: {image: app, environment: [LIST]}
  map: {image: app, environment: {MAP: }}
END
for file in sub/compose.yaml compose.yaml; do
    echo "$file: $(env/bin/docker-compose -p app -f "$file" config | grep -E 'DERIVED|LIST|MAP' | xargs)"
done | tee seen
printf '%s\n' 'sub/compose.yaml: DERIVED: set LIST: set MAP: set' 'compose.yaml: DERIVED: unset LIST: set MAP: null' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
