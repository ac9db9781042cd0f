# A Debian machine with systemd, cgroup v2 and AppArmor, for the scripts of tests/peers. Sourced by them:
#
#   . "$(dirname "$0")/support/guest.sh"
#   guest_boot                          # ten seconds with KVM, a minute or two without; nothing of an earlier script is left
#   guest <<'DONE'                      # runs in the machine as root, its output comes back, its exit code too
#   is "what a user expects" "right value" "$(command)"
#   DONE
#   guest_reboot                        # an orderly one; guest_power_cut loses what was not synced
#   verdict                             # ends the script: with 1 if anything failed
#
# `is`, `has`, `soon`, … of checks.sh are available on both sides. The machine has no outside network; wharfie is in its PATH and the image `box:1` (busybox)
# in /share/box.tar. ufw, firewalld, NetworkManager, systemd-networkd, sshd and Docker are installed but disabled: a script enables
# what it tests. To simulate other hosts, a script creates network namespaces in the machine.
#
# The image is built once (three minutes) in $WHARFIE_GUEST, target/guest by default. WHARFIE names the binary to test.
set -eu
support=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
top=$(realpath "$support/../../..")
guest_dir=${WHARFIE_GUEST:-$top/target/guest}
. "$support/checks.sh"

guest_packages=systemd-sysv,libpam-systemd,dbus,dbus-user-session,slirp4netns,uidmap,udev,kmod,procps,iproute2,iptables,nftables,curl,busybox-static,ca-certificates,apparmor,apparmor-utils,ufw,firewalld,network-manager,systemd-resolved,docker.io,nfs-kernel-server,openssh-server,sudo,linux-image-amd64,initramfs-tools

# The machine runs every script that appears in /share as NAME.sh.
guest_runner() {
    cat <<'RUNNER'
#!/bin/bash
export HOME=/root PATH=/share/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
mkdir -p /share
modprobe 9pnet_virtio
mount -t 9p -o trans=virtio,version=9p2000.L,msize=262144 share /share || exit 1
cat /proc/sys/kernel/random/boot_id >/share/booted.new && mv /share/booted.new /share/booted
cd /root
while :; do
    for script in /share/*.sh; do
        [ -e "$script" ] || continue
        run=${script%.sh}
        mv "$script" "$run.running"
        (bash "$run.running" </dev/null >"$run.out" 2>&1; echo $? >"$run.ended"; mv "$run.ended" "$run.code") &
    done
    sleep 0.1
done
RUNNER
}

guest_image() {
    [ ! -e "$guest_dir/disk" ] || [ "$(cat "$guest_dir/packages" 2>/dev/null)" != "$guest_packages" ] || return 0
    echo "making the machine's image: some minutes, once"
    mkdir -p "$guest_dir"
    local root=$guest_dir/root
    rm -rf "$root"
    debootstrap --variant=minbase --include="$guest_packages" bookworm "$root" >"$guest_dir/debootstrap.log" 2>&1 \
        || { tail -20 "$guest_dir/debootstrap.log"; exit 1; }
    cp "$root"/boot/vmlinuz-* "$guest_dir/vmlinuz"
    cp "$root"/boot/initrd.img-* "$guest_dir/initrd"
    rm -rf "$root"/var/cache/apt/archives/*.deb "$root"/boot/initrd.img-*
    echo guest >"$root/etc/hostname"
    echo "127.0.0.1 localhost guest" >"$root/etc/hosts"
    echo "/dev/vda / ext4 defaults 0 1" >"$root/etc/fstab"
    printf '[Match]\nName=en*\n[Network]\nDHCP=yes\n' >"$root/etc/systemd/network/uplink.network"
    guest_runner >"$root/usr/local/sbin/guest-runner"
    chmod +x "$root/usr/local/sbin/guest-runner"
    cat >"$root/etc/systemd/system/guest-runner.service" <<'UNIT'
[Unit]
Description=Runs what the host asks for
[Service]
ExecStart=/usr/local/sbin/guest-runner
KillMode=process
TasksMax=infinity
[Install]
WantedBy=multi-user.target
UNIT
    mkdir -p "$root/etc/systemd/system.conf.d"
    printf '[Manager]\nDefaultTimeoutStopSec=15s\n' >"$root/etc/systemd/system.conf.d/patience.conf"
    chroot "$root" useradd --create-home --shell /bin/bash ann
    # Each script enables the service that it tests.
    chroot "$root" systemctl disable ufw firewalld NetworkManager NetworkManager-wait-online systemd-networkd systemd-resolved docker docker.socket containerd nfs-server ssh \
        >/dev/null 2>&1 || true
    chroot "$root" systemctl enable guest-runner >/dev/null 2>&1
    mke2fs -q -t ext4 -d "$root" "$guest_dir/disk.new" 4G
    rm -rf "$root"
    mv "$guest_dir/disk.new" "$guest_dir/disk"
    echo "$guest_packages" >"$guest_dir/packages"
}

# Builds the image if it is missing. Two scripts in one checkout must not do so concurrently.
guest_prepare() {
    mkdir -p "$guest_dir"
    (flock 9; guest_image) 9>"$guest_dir/lock"
}

# guest_boot [QEMU-OPTION…]
guest_boot() {
    guest_prepare
    share=$(mktemp -d "${TMPDIR:-/tmp}/wharfie-guest.XXXXXX")
    trap guest_end EXIT
    mkdir "$share/bin"
    cp "${WHARFIE:-$top/target/debug/wharfie}" "$share/bin/wharfie"
    strip "$share/bin/wharfie" 2>/dev/null || true
    cp "$support/checks.sh" "$share/checks"
    guest_box "$share/box.tar"
    # /dev/kvm may exist but run only specially built kernels, so the CPU must have the feature too.
    local accel=tcg,thread=multi
    [ ! -w /dev/kvm ] || ! grep -qwE 'vmx|svm' /proc/cpuinfo || accel=kvm
    qemu-system-x86_64 -machine q35 -accel "${WHARFIE_VM_ACCEL:-$accel}" -cpu max -m 2048 -smp 2 -display none -nodefaults \
        -serial "file:$share.console" -kernel "$guest_dir/vmlinuz" -initrd "$guest_dir/initrd" \
        -append "root=/dev/vda rw console=ttyS0 quiet edd=off systemd.show_status=no" \
        -drive "file=$guest_dir/disk,format=raw,if=virtio,snapshot=on" \
        -virtfs "local,path=$share,mount_tag=share,security_model=none" \
        -nic user,model=virtio-net-pci,restrict=on "$@" 2>>"$share.console" &
    guest_pid=$!
    guest_wait_boot none
}

# A busybox image as a plain file system for `wharfie image import`, not in the format of `docker save`.
guest_box() {
    local root
    root=$(mktemp -d)
    mkdir -p "$root/bin" "$root/tmp" "$root/etc"
    cp "$(command -v busybox)" "$root/bin/busybox"
    for name in $("$root/bin/busybox" --list); do
        [ -e "$root/bin/$name" ] || ln -s busybox "$root/bin/$name"
    done
    tar -C "$root" -cf "$1" .
    rm -rf "$root"
}

guest_end() {
    kill "$guest_pid" 2>/dev/null || true
    wait "$guest_pid" 2>/dev/null || true
    rm -rf "$share" "$share.console"
}

# guest_wait_boot BOOT: waits until the machine has booted again since BOOT.
guest_wait_boot() {
    local deadline=$((SECONDS + 300))
    until [ -e "$share/booted" ] && [ "$(cat "$share/booted")" != "$1" ]; do
        if [ $SECONDS -gt $deadline ] || ! kill -0 "$guest_pid" 2>/dev/null; then
            echo "the machine does not come up:"
            tail -40 "$share.console"
            exit 1
        fi
        sleep 0.2
    done
}

# Runs standard input as a script in the machine. Returns its exit code, or 124 after $GUEST_LIMIT seconds (1800).
guest() {
    local run deadline=$((SECONDS + ${GUEST_LIMIT:-1800}))
    # A counter would not advance in `$(guest …)`.
    run=$(mktemp "$share/run-XXXXXX")
    { echo '. /share/checks'; cat; printf '\n[ $failures = 0 ] || exit 99\n'; } >"$run.new"
    mv "$run.new" "$run.sh"
    until [ -e "$run.code" ]; do
        if [ $SECONDS -gt $deadline ] || ! kill -0 "$guest_pid" 2>/dev/null; then
            cat "$run.out" || true
            fail "the script ends in time (or the machine has died)"
            return 124
        fi
        sleep 0.1
    done
    cat "$run.out"
    local code
    code=$(cat "$run.code")
    if [ "$code" = 99 ]; then
        failures=$((failures + 1))
        return 0
    fi
    return "$code"
}

guest_reboot() {
    local boot
    boot=$(cat "$share/booted")
    guest <<<'systemctl reboot --no-block'
    guest_wait_boot "$boot"
}

guest_power_cut() {
    local boot
    boot=$(cat "$share/booted")
    guest <<<'(sleep 0.5; echo b >/proc/sysrq-trigger) &'
    guest_wait_boot "$boot"
}
