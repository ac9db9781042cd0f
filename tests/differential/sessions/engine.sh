api() { curl -s --max-time 120 --unix-socket "${DOCKER_HOST#unix://}" -H 'Content-Type: application/json' "$@"; }

docker import --change 'EXPOSE 80 53/udp' "$BUSYBOX" exposes >&2
for network in bridge host none; do
    docker run -d --name $network --network $network --expose 81 exposes sleep 1000000 >&2
    fact "ports on $network" docker inspect --type container --format '{{json .NetworkSettings.Ports}}' $network
    docker rm -f $network >&2
done
fact "events until now" docker events --until "$(date +%s.%N)" --filter container=none --filter event=start --format '{{.Action}}'

status "proc inside the host's root" \
    docker run --rm --network none -v /proc:/host/proc:ro -v /:/host:ro busybox:1.35 head -n 1 /host/proc/meminfo
status "directory over the own proc" docker run --rm --network none -v "$PWD:/proc/sys" busybox:1.35 true

# A command-line client is too slow to meet the end of the container.
for attempt in $(seq 15); do
    api -d '{"Image": "busybox:1.35", "Cmd": ["touch", "/x"], "HostConfig": {"NetworkMode": "none"}}' \
        "http://engine/containers/create?name=ending" >&2
    fact "commit $attempt" api -X POST "http://engine/containers/ending/start" --next \
        -s --unix-socket "${DOCKER_HOST#unix://}" -X POST -o /dev/null -w '%{http_code}' "http://engine/commit?container=ending"
    api -X DELETE "http://engine/containers/ending?force=1"
done
docker network prune --force >&2
