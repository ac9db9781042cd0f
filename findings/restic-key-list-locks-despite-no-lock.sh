#!/bin/sh
# `restic key list --no-lock` still takes a lock, so it cannot list the keys while another program holds an exclusive lock.
#
# Seen with restic 0.14.0 (Debian 12), as the exit codes of commands with `--no-lock` in an exclusively locked repository:
#
#     snapshots 0
#     key list 1 repository is already locked exclusively
#
# The help text of the option says "do not lock the repository". The lock here belongs to a `restic key passwd` that waits for
# its new passphrase.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
cd "$temp"
apt-get -qq download 'restic=0.14.0-*' 2>/dev/null
dpkg -x restic_*.deb package
export RESTIC_REPOSITORY="$temp/repository" RESTIC_PASSWORD=first
restic() { timeout 60 package/usr/bin/restic --no-cache "$@"; }
restic -q init >/dev/null
mkfifo passphrase
restic -q key passwd --new-password-file passphrase >/dev/null &
for _ in $(seq 300); do
    [ -z "$(ls repository/locks)" ] || break
    sleep 0.1
done
sleep 1
for command in snapshots 'key list'; do
    # shellcheck disable=SC2086
    restic --no-lock $command >/dev/null 2>errors && code=0 || code=$?
    echo "$command $code $(grep -o 'repository is already locked exclusively' errors)" | xargs
done >seen
timeout 10 sh -c 'echo second >passphrase'
wait
cat seen
printf '%s\n' 'snapshots 0' 'key list 1 repository is already locked exclusively' |
    cmp -s - seen || { echo "the behaviour has changed" >&2; exit 1; }
