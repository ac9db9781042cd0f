# The host has the old image under each name, and the registry has a new one, except for `local`.
echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/registry}}, http: {addr: '127.0.0.1:5000'}}" >registry.yml
docker-registry serve registry.yml >/dev/null 2>&1 &
trap "kill $!" EXIT
within 300 curl -sf http://127.0.0.1:5000/v2/
repository=127.0.0.1:5000/app
tar -cf small.tar registry.yml
for version in new old; do
    docker import --change "LABEL version=$version" small.tar "$version" >&2
done
for tag in 1 latest; do
    docker tag new "$repository:$tag"
    docker push "$repository:$tag" >&2
done
version() { docker image inspect --format '{{.Config.Labels.version}}' "$1"; }

# try TAG POLICY OPTIONS...
try() {
    case="$*" image=$repository:$1 written=$2
    shift 2
    docker tag old "$image"
    [ "$written" != default ] || written=
    echo "services: {a: {image: '$image'${written:+, pull_policy: $written}}}" >compose.yaml
    status "$case" compose pull "$@"
    fact "$case skipped" said Skipped
    fact "$case image" version "$image"
}
for policy in default always never missing if_not_present build daily; do
    try 1 $policy
    try local $policy
done
for policy in never missing; do
    try latest $policy
    try 1 $policy --policy always
done
try 1 always --policy missing
try latest default --policy missing
try local always --ignore-pull-failures

docker rmi "$repository:1" >&2
for policy in never missing; do
    echo "services: {a: {image: '$repository:1', pull_policy: $policy}}" >compose.yaml
    status "absent $policy" compose pull
    fact "absent $policy image" docker images --format '{{.Tag}}' "$repository:1"
done
