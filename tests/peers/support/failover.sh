# A cluster in namespaces with a single writer on shared storage. Source it after checks.sh, with `wharfie` in PATH.
# The storage's server runs on the switch.
server=10.77.0.254
work=$(mktemp -d)
anchors=() agents=()

# on HOST COMMAND…
on() { WHARFIE_HOST=unix://$work/$1/run/wharfie.sock timeout 200 nsenter --net --mount --uts --target="${anchors[$1]}" "${@:2}"; }
app() { on 1 wharfie -p app "$@"; }

# make_cluster IMAGE: host 1 is the manager.
make_cluster() {
    ip link set lo up
    ip link add switch type bridge forward_delay 0
    ip addr add $server/24 dev switch
    ip link set switch up
    for n in 1 2 3; do
        mkdir "$work/$n"
        unshare --net --mount --uts sleep infinity &
        anchors[n]=$!
        soon "host $n is up" grep -qx sleep /proc/$!/comm
        ip link add "port$n" type veth peer name eth0 netns $!
        ip link set "port$n" master switch up
        on $n sh -c "hostname host$n; ip link set lo up; ip addr add 10.77.0.$n/24 dev eth0; ip link set eth0 up"
        nsenter --net --mount --uts --target="${anchors[n]}" wharfie agent --data-root "$work/$n/data" \
            --exec-root "$work/$n/run" --host "unix://$work/$n/run/wharfie.sock" >"$work/$n/log" 2>&1 &
        agents[n]=$!
        soon "its node answers" on $n wharfie ls
    done
    works "an image is imported" on 1 wharfie image import "$1" box:1
    works "a cluster is created" on 1 wharfie cluster init --advertise-addr 10.77.0.1
    for n in 2 3; do
        works "host $n joins" on $n wharfie join --advertise-addr 10.77.0.$n --token "$(on 1 wharfie cluster join-token -q worker)" 10.77.0.1
    done
}

has_written() { app exec -T db grep -q "$1" /data/log; }

# check_failover VOLUME: takes the volume's definition.
check_failover() {
    cat >"$work/compose.yaml" <<FILE
services:
  db:
    image: box:1
    init: true
    hostname: "{{.Node.Hostname}}"
    command: sh -c 'while hostname >>/data/log; do sleep 1; done'
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.role == worker]}}
    x-wharfie: {on_node_loss: replace}
volumes:
  data: $1
FILE
    works "up" app -f "$work/compose.yaml" up -d
    local first second
    first=$(app ps --format '{{.Node}}' | tr -dc 0-9)
    [ -n "$first" ] || { fail "it runs"; return; }
    second=$((5 - first))
    soon "it writes" has_written "host$first"
    kill -STOP "${agents[first]}"
    soon "another node takes over" has_written "host$second"
    kill -CONT "${agents[first]}"
    sleep 5
    is "the writers did not overlap" "host$first host$second" "$(app exec -T db uniq /data/log | xargs)"
    works "down -v" app down -v
    hasnt "no mount is left" app_data "$(on 2 cat /proc/mounts; on 3 cat /proc/mounts)"
    has "the files are kept" "host$first" "$(app -f "$work/compose.yaml" run --rm -T db head -1 /data/log 2>&1)"
    works "down -v" app down -v
}

# check_hanging_server PORT: host 2 loses the storage.
check_hanging_server() {
    on 2 nft "add table inet cut; add chain inet cut out { type filter hook output priority 0; }; add rule inet cut out tcp dport $1 drop"
    other() {
        echo "services: {$1: {image: 'box:1', init: true, command: sleep 999, deploy: {placement: {constraints: [node.hostname == $1]}}}}" |
            on 1 wharfie -p other -f - up -d
    }
    works "host 3 is the busier one" other host3
    works "up" app -f "$work/compose.yaml" up -d
    is "the writer avoids the node without storage" host3 "$(app ps --format '{{.Node}}')"
    works "that node runs other containers" other host2
    works "down" on 1 wharfie -p other down
    on 2 nft delete table inet cut
    works "down -v" app down -v
}

remove_cluster() {
    [ $failures = 0 ] || tail -n 15 "$work"/?/log
    kill "${agents[@]}" "${anchors[@]}"
    wait "${agents[@]}" || true
    rm -rf --one-file-system "$work"
}
