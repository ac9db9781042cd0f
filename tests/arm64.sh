#!/bin/sh
# Runs wharfie for arm64 in an emulated machine: a stack with networks, seccomp, a build and a rolling update.
#
#   tests/arm64.sh ARCHIVE     wharfie-VERSION-linux-arm64.tar.gz, from `cargo xtask release`
#
# Needs root, qemu-system-arm, cpio, kmod, and a Debian mirror for the kernel and the programs. It leaves the host's package
# lists alone. Not part of tests/run.sh, because the cross-build takes too long. The console output is in
# target/arm64/console.log.
set -eu
archive=$(realpath "${1:?usage: tests/arm64.sh ARCHIVE}")
limit=${WHARFIE_VM_LIMIT:-1200}
cd "$(dirname "$0")/.."
guest=$PWD/tests/arm64
mkdir -p target/arm64
cd target/arm64

# apt PROGRAM ARGUMENT...: runs a program of APT as if on an empty arm64 system.
apt() {
    program=$1
    shift
    "apt-$program" -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o APT::Sandbox::User=root \
        -o Dir::State::Lists="$PWD/apt/lists" -o Dir::State::status="$PWD/apt/status" -o Dir::Cache="$PWD/apt" "$@"
}

fetch_packages() {
    [ ! -e apt/complete ] || return 0
    rm -rf apt kernel programs
    mkdir -p apt/lists/partial apt/archives/partial
    touch apt/status
    apt get update -qq
    apt get install -qq --download-only --no-install-recommends busybox-static nftables
    for package in apt/archives/*.deb; do dpkg -x "$package" programs; done
    package=$(apt cache depends linux-image-cloud-arm64 | sed -n 's/.*Depends: \(linux-image-[0-9].*\)/\1/p' | head -1)
    apt get download -qq "$package"
    dpkg -x "$package"_*.deb kernel
    rm "$package"_*.deb
    touch apt/complete
}

make_initrd() {
    rm -rf root
    mkdir root root/usr root/etc
    for directory in bin sbin lib; do mkdir root/usr/$directory && ln -s usr/$directory root/$directory; done
    tar -C programs -c --exclude=./usr/share . | tar -C root -x --keep-directory-symlink
    tar -C root/bin -xzf "$archive" wharfie
    modules=$(find kernel -type d -path '*/lib/modules/*' -prune)
    mkdir -p root/lib/modules
    tar -C "$modules/.." -c --exclude=drivers --exclude=sound . | tar -C root/lib/modules -x
    (cd "$modules/.." && find . -name 'veth.ko*' -o -name 'vxlan.ko*' | cpio -pd --quiet "$OLDPWD/root/lib/modules")
    depmod -b root "$(basename "$modules")"
    cp "$guest/init" "$guest/checks" root/
    (cd root && find . | cpio -o -H newc --quiet) >initrd
}

fetch_packages
make_initrd
timeout --kill-after=5 "$limit" qemu-system-aarch64 -machine virt -cpu cortex-a72 -m 3072 -smp 2 \
    -nographic -no-reboot -nodefaults -serial stdio \
    -kernel kernel/boot/vmlinuz-* -initrd initrd -append "console=ttyAMA0 quiet panic=-1" \
    </dev/null >console.log 2>&1 || true
grep -a 'arm64: ' console.log | tr -d '\r' || true
grep -aq 'arm64: passed' console.log && exit 0
tail -60 console.log
exit 1
