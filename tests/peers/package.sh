#!/usr/bin/env bash
# The Debian package: installed, upgraded while containers run, removed, installed again and purged.
. "$(dirname "$0")/support/guest.sh"
guest_boot
strip -o "$share/stripped" "${WHARFIE:-$top/target/debug/wharfie}"
package=$("$top/cli/debian/build.sh" "$share/stripped" "$share" 2>/dev/null)
mv "$package" "$share/wharfie.deb"
if command -v lintian >/dev/null; then
    is "lintian finds no error" "" "$(lintian --no-cfg --allow-root "$share/wharfie.deb" 2>&1 | grep '^E:')"
fi

guest <<'DONE'
# Without the host's binary.
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
pid() { docker -H unix:///run/wharfie/wharfie.sock inspect -f '{{.State.Pid}}' app-web-1; }

works "the package installs" dpkg -i /share/wharfie.deb
is "the daemon runs" active "$(systemctl is-active wharfie)"
is "and will after a boot" enabled "$(systemctl is-enabled wharfie)"
works "the unit is well-formed" systemd-analyze verify /usr/lib/systemd/system/wharfie.service
works "agent install writes no other unit" wharfie agent install
refused "there is none" test -e /etc/systemd/system/wharfie.service
has "there are manual pages" "Create and run a new container" "$(zcat /usr/share/man/man1/wharfie-container-run.1.gz)"
completed=$(bash -c '. /usr/share/bash-completion/completions/wharfie; COMP_LINE="wharfie rollb" COMP_POINT=13; _wharfie; echo "$COMPREPLY"')
is "bash completes commands" rollback "$completed"

mkdir -p /srv/app && cd /srv/app
cat >compose.yaml <<'FILE'
services:
  web: {image: "box:1", init: true, command: sleep 1000000, restart: always, volumes: ["data:/data"]}
volumes: {data: }
FILE
wharfie image import /share/box.tar box:1 >/dev/null
works "a stack runs" wharfie up -d --wait
wharfie exec -T web sh -c 'echo kept >/data/file'
before=$(pid)

dpkg-deb -R /share/wharfie.deb /tmp/next
sed -i 's/^Version: .*/&+next/' /tmp/next/DEBIAN/control
# Compressing takes minutes without KVM.
dpkg-deb -Znone -b /tmp/next /tmp/next.deb >/dev/null
echo 'log-level: debug' >>/etc/wharfie/agent.yaml
daemon=$(systemctl show -P MainPID wharfie)
works "an upgrade installs" dpkg -i /tmp/next.deb
refused "the old daemon has ended" kill -0 "$daemon"
is "the container runs on" "$before" "$(pid)"
has "changed settings stay" "log-level: debug" "$(tail -n 1 /etc/wharfie/agent.yaml)"

has "a removal says where the data are" "/var/lib/wharfie" "$(dpkg -r wharfie 2>&1)"
refused "the container has ended" kill -0 "$before"
is "no interface is left" "" "$(ip -o link | grep -E ' (wh-|whv|whx)')"
is "no rule is left" "" "$(nft list tables | grep wharfie)"
soon "no process is left" sh -c '! pgrep ^wharfie'

works "it can be installed again" dpkg -i /share/wharfie.deb
soon "the container runs again" wharfie exec -T web test -s /data/file

works "the package is purged" dpkg -P wharfie
refused "no data are left" test -e /var/lib/wharfie
refused "no settings are left" test -e /etc/wharfie
DONE
verdict
