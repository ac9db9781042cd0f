#!/usr/bin/env bash
# Docker's buildx builds through a node. Needs what support/node.sh and support/conda.sh need, and OpenSSH's client.
. "$(dirname "$0")/support/node.sh"
. "$(dirname "$0")/support/checks.sh"
. "$(dirname "$0")/support/conda.sh"

need docker-buildx=0.34.1
node_start
export WHARFIE_HOST=$DOCKER_HOST BUILDKIT_PROGRESS=plain
mkdir -p "$temp/app/src/deep" && cd "$temp/app" || exit 1
# build INSTRUCTIONS OPTION…
build() { printf 'FROM busybox:1.35\n%b\n' "$1" >Dockerfile; shift; timeout "${limit:-60}" docker-buildx build "$@" . 2>&1; }

cat >compose.yaml <<'YAML'
services:
  base: {build: {dockerfile_inline: "FROM busybox:1.35\nENV WHO=base\nRUN echo made >/made"}}
  child: {build: {dockerfile_inline: "FROM parent\nRUN echo $$WHO >>/made", additional_contexts: {parent: "service:base"}}}
YAML
"$wharfie" build --print >"$temp/bake.json"
works "bake reads what build --print writes" docker-buildx bake -f "$temp/bake.json" child
is "a target builds on another" "made base" "$(docker run --rm app-child cat /made | xargs)"

echo one >src/deep/a.txt && echo two >b.json && ln -s src/deep link && truncate -s 100G dump
works "a file that no step reads does not travel" build 'COPY link/a.txt *.json /\nRUN --mount=source=src,target=/s cp /s/deep/a.txt /c' -t parts
is "links, wildcards and mounts find their files" "one two one" "$(docker run --rm parts cat /a.txt /b.json /c | xargs)"
has "a huge context is named before it has travelled" "dump 107.4 GB" "$(limit=3 build 'COPY . /')"
rm dump
for text in old new; do
    echo $text >b.json && touch -d @1 b.json
    works "a build with the $text text" build 'COPY b.json /' -t dated
done
is "a change is found if size and time are the same" new "$(docker run --rm dated cat /b.json)"

has "a failed step shows its line" ">>> RUN false" "$(build 'RUN false')"
has "a push is shown" "pushing $mirror/app:1" "$(build 'RUN date >/date' --annotation team=blue --push -t "$mirror/app:1")"
has "the manifest has its annotation" '"team":"blue"' \
    "$(in_node curl -s -H 'Accept: application/vnd.oci.image.manifest.v1+json' "http://$mirror/v2/app/manifests/1")"
for filter in until=24h type=exec.cachemount; do
    works "prune takes $filter" docker-buildx prune -f --filter $filter
    has "and spares the step" CACHED "$(build 'RUN date >/date' | grep -A1 'RUN date')"
done
works "prune without a filter" docker-buildx prune -af
hasnt "and the step runs again" CACHED "$(build 'RUN date >/date' | grep -A1 'RUN date')"

ssh-keygen -q -t ed25519 -N '' -f "$temp/key"
works "buildx serves a key" build 'RUN --mount=type=ssh,required test -S $SSH_AUTH_SOCK' --ssh "default=$temp/key"
works "and so does wharfie" "$wharfie" image build --no-cache --ssh "default=$temp/key" .
verdict
