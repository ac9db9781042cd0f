#!/usr/bin/env bash
# Three empty servers are set up and upgraded over ssh. The first is the virtual machine, where the user needs sudo and
# systemd runs the node. The other two, and the laptop, are those of tests/scenarios/over_ssh.rs. Needs debootstrap, QEMU and
# openssh-server.
. "$(dirname "$0")/support/guest.sh"
if [ "${1:-}" != --inside ]; then
    # The new namespace cannot reach Debian's package mirrors.
    guest_prepare
    exec unshare --net --mount --pid --fork --kill-child --mount-proc "$0" --inside
fi

work=$(mktemp -d)
laptop=$work/laptop
ip link set lo up
ip link add switch type bridge forward_delay 0
ip addr add 10.77.0.254/24 dev switch
ip link set switch up
ip tuntap add port1 mode tap
ip link set port1 master switch up
guest_boot -nic tap,ifname=port1,script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:01

end() {
    for number in 2 3; do ssh "root@10.77.0.$number" wharfie agent stop --containers >/dev/null 2>&1 || true; done
    guest_end
    rm -rf "$work"
}
trap end EXIT

mkdir -p "$laptop/app"
(cd "$laptop" && sh -eu "$top/tests/scenarios/over_ssh/laptop.sh" "$share/bin/wharfie")
for number in 2 3; do
    mkdir "$work/$number"
    (cd "$work/$number" && unshare --net --mount --uts sh -euc "
        hostname server$number
        ip link add eth0 type veth peer name port$number netns 1
        ip addr add 10.77.0.$number/24 dev eth0
        ip link set eth0 up
        ip link set lo up
        . '$top/tests/scenarios/over_ssh/server.sh'" sh "$laptop")
    ip link set "port$number" master switch up
done
cp "$laptop/key.pub" "$share/key"
guest <<'DONE'
device=$(ip -brief link | awk '$3 == "52:54:00:00:00:01" { print $1 }')
ip addr add 10.77.0.1/24 dev "$device" && ip link set "$device" up
install -D -o ann /share/key /home/ann/.ssh/authorized_keys && systemctl start ssh
DONE

unset WHARFIE_HOST XDG_CONFIG_HOME XDG_RUNTIME_DIR
export HOME=$laptop PATH=$laptop/bin:$PATH
cd "$laptop/app"
cp "$(command -v busybox)" . && echo page >index.html
cat >compose.yaml <<'FILE'
services:
  web:
    build: {dockerfile_inline: "FROM scratch\nCOPY . /"}
    init: true
    command: [/busybox, httpd, -f]
    deploy: {replicas: 3}
    x-wharfie: {ingress: [{host: web, port: 80}]}
FILE
page() { curl -sf --noproxy '*' --max-time 30 -H 'Host: web' "http://10.77.0.$1/"; }
traces() { guest <<<'ls -A /usr/local/bin /etc/systemd/system /{run,var/lib}/wharfie 2>&1; getent group wharfie; nft list tables'; }
service_pid() { guest <<<'systemctl show --property MainPID --value wharfie'; }
init="wharfie cluster init ann@10.77.0.1"

has "a user without sudo is told what to do" NOPASSWD "$($init 2>&1)"
guest <<<'echo "ann ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/ann'
empty=$(traces)
has "a failure is undone" "all changes were undone" "$($init --listen-addr 10.77.0.1:22 2>&1)"
is "which leaves the server as it was" "$empty" "$(traces)"

works "the first server becomes a cluster" $init
works "the others join it" wharfie node add root@10.77.0.2 root@10.77.0.3
works "the stack is deployed" wharfie up -d
for number in 1 2 3; do soon "the domain answers on server $number" page $number; done
is "the service runs, and starts at boot" "active enabled" "$(guest <<<'echo $(systemctl is-active wharfie) $(systemctl is-enabled wharfie)')"
pid=$(service_pid)
has "a second run finds nothing to do" "already a manager" "$($init 2>&1)"
is "and does not restart the node" "$pid" "$(service_pid)"

# The next version reads another settings file. Use a debug build: with a `dist` build, this upgrade does not fail.
LC_ALL=C sed s,/etc/wharfie/agent.yaml,/etc/wharfie/later.yaml,g ../bin/wharfie >../next && chmod +x ../next
version() { guest <<<'grep -c -m1 /etc/wharfie/later.yaml "/proc/$(systemctl show --property MainPID --value wharfie)/exe"'; }
containers=$(wharfie ps -q)
while [ ! -e ../enough ]; do
    for number in 1 2 3; do page $number || echo "lost on server $number"; done
    sleep 0.1
done >../responses &
load=$!
guest <<<'mkdir -p /etc/wharfie && echo "exec-root: /proc/none" >/etc/wharfie/later.yaml'
said=$(../next cluster upgrade --monitor 1s 2>&1) || true
has "an upgrade that fails quotes the journal" /proc/none "$said"
has "and goes back" "All nodes run the program that they had before" "$said"
is "the service runs the previous program" 0 "$(version)"
guest <<<'rm /etc/wharfie/later.yaml'
has "the next upgrade succeeds" "3 upgraded" "$(../next cluster upgrade --monitor 1s 2>&1)"
is "the service runs the new program" 1 "$(version)"
touch ../enough && wait $load
is "no request is lost" page "$(sort -u ../responses)"
is "no container is replaced" "$containers" "$(wharfie ps -q)"
works "the stack is removed" wharfie down -t 1
verdict
