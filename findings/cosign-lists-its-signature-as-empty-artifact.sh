#!/bin/sh
# cosign 3.0.4 with a registry that lacks the referrers API (distribution 2.8.2).
#
# cosign then keeps the list of an image's referrers itself, under the tag `sha256-HEX`. The OCI distribution specification wants
# each entry to carry the `artifactType` of its manifest. The entry of a signature has the type of its empty config instead, so a
# reader that picks signatures from the list by type finds none.
#
# Seen:
#   list:     application/vnd.oci.empty.v1+json
#   manifest: application/vnd.dev.sigstore.bundle.v0.3+json
#
# Needs Debian 12, root (for a network namespace), micromamba, curl and jq.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
micromamba create -qy -p "$temp/tools" --override-channels -c conda-forge cosign=3.0.4 >/dev/null
apt-get -o APT::Sandbox::User=root download -qq docker-registry=2.8.2+ds1-1
dpkg-deb -x docker-registry_*.deb .
printf 'version: 0.1\nstorage: {inmemory: {}}\nhttp: {addr: "127.0.0.1:5000"}\n' >registry.yaml

cat >steps <<'STEPS'
ip link set lo up
usr/bin/docker-registry serve registry.yaml >registry.log 2>&1 &
api=http://127.0.0.1:5000/v2/app oci=application/vnd.oci.image
digest() { sha256sum "$1" | cut -d' ' -f1; }
get() { curl -sf -H "Accept: $oci.index.v1+json, $oci.manifest.v1+json" "$api/manifests/$1"; }

echo '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}' >config
upload=$(curl -sf --retry 5 --retry-connrefused -X POST -w '%header{location}' "$api/blobs/uploads/")
curl -sf -T config "$upload&digest=sha256:$(digest config)"
jq -n "{schemaVersion: 2, mediaType: \"$oci.manifest.v1+json\", layers: [],
    config: {mediaType: \"$oci.config.v1+json\", digest: \"sha256:$(digest config)\", size: $(wc -c <config)}}" >manifest
curl -sf -T manifest -H "Content-Type: $oci.manifest.v1+json" "$api/manifests/1"

tools/bin/cosign generate-key-pair 2>cosign.log
tools/bin/cosign sign -y --key cosign.key --use-signing-config=false --tlog-upload=false \
    "127.0.0.1:5000/app@sha256:$(digest manifest)" >cosign.log 2>&1
get "sha256-$(digest manifest)" >list
echo "list:     $(jq -r '.manifests[0].artifactType' list)"
echo "manifest: $(get "$(jq -r '.manifests[0].digest' list)" | jq -r .artifactType)"
STEPS
seen=$(HOME=$temp COSIGN_PASSWORD=test timeout -s KILL 120 unshare --net --pid --fork --kill-child sh -eu steps)
echo "$seen"
[ "$seen" = "list:     application/vnd.oci.empty.v1+json
manifest: application/vnd.dev.sigstore.bundle.v0.3+json" ]
