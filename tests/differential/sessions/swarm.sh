docker swarm init --advertise-addr 127.0.0.1 >&2 || [ "$(docker info --format '{{.Swarm.ControlAvailable}}')" = true ]
containers() { docker ps --quiet --filter "label=com.docker.swarm.service.name=$1"; }
has() { [ "$(containers "$1" | wc -l)" = "$2" ]; }
inside() { docker exec "$(containers "$1" | head -n 1)" sh -c "$2"; }
has_value() { has s 1 && [ "$(inside s 'echo $V')" = "$1" ]; }
is_updated() { docker service inspect s --format '{{.UpdateStatus.State}}' | grep -q completed; }
# shows COUNT: waits until `service ls` has that many replicas.
shows() { docker service ls --format '{{.Replicas}}' | grep -qx "$1/$1"; }
describe() {
    fact "$1 list" docker service ls --format '{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}}'
    fact "$1 tasks" sh -c '"$DOCKER" service ps s --filter desired-state=running --format "{{.Image}} {{.DesiredState}}"'
    fact "$1 spec" docker service inspect s \
        --format '{{.Spec.Labels}} {{.Spec.TaskTemplate.ContainerSpec.Env}} {{.Spec.Mode.Replicated.Replicas}}'
}

echo hidden | docker secret create token - >&2
echo words | docker config create words - >&2
docker service create --detach --no-resolve-image --name s --init --replicas 2 --env V=1 --label team=a \
    --secret token --config source=words,target=/words --hostname 'slot-{{.Service.Name}}' \
    --update-monitor 1s --rollback-monitor 1s --restart-delay 100ms busybox:1.35 sleep 1000000 >&2
within 300 shows 2
describe created
fact "files and host name" inside s 'cat /run/secrets/token /words; hostname'
status "same name" docker service create --detach --no-resolve-image --name s busybox:1.35
status "secret in use" docker secret rm token
status "unknown service" docker service scale nosuch=1

docker service scale --detach s=1 >&2
within 300 has s 1
within 300 shows 1
describe scaled
docker service update --detach --no-resolve-image --env-add V=2 --label-add team=b s >&2
within 300 has_value 2
within 300 is_updated
describe updated
docker service rollback --detach s >&2
within 300 has_value 1
within 300 is_updated
describe "rolled back"

docker kill "$(containers s)" >&2
within 25 has s 1 && replaced=yes || replaced=no
# Only dockerd's wait may be long.
[ $replaced = yes ] || ! docker service ps s --format '{{.Error}}' | grep -q 'non-zero exit' || { within 300 has s 1 && replaced=yes; }
echo "killed task replaced: $replaced"
docker service rm s >&2

cat >stack.yaml <<'END'
version: "3.8"
services:
  a: {image: "busybox:1.35", init: true, command: sleep 1000000, networks: [host], deploy: {mode: global}}
networks: {host: {external: true}}
END
docker stack deploy --resolve-image never -c stack.yaml shop >&2
within 300 shows 1
fact "stacks" docker stack ls --format '{{.Name}} {{.Services}}'
fact "stack services" docker stack services shop --format '{{.Name}} {{.Mode}} {{.Replicas}}'
fact "nodes" docker node ls --format '{{.Status}} {{.Availability}} {{.ManagerStatus}}'
docker stack rm shop >&2
within 300 has shop_a 0
status "secret removed" docker secret rm token
fact "services left" docker service ls --quiet
docker swarm leave --force >&2
docker network prune --force >&2
