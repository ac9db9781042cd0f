#!/bin/sh
# Makes the Debian package of a binary, and prints its path. `cargo xtask release` runs it for each architecture.
#
#   cli/debian/build.sh BINARY DIRECTORY [NATIVE]
#
# If BINARY does not run on this machine, NATIVE is the same version for this machine, and prints the help for the manual
# pages. It needs Cargo, binutils, help2man, python3 and dpkg.
#
# Files that only the package needs are next to this script. The unit and the completions come from the binary.
set -eu
umask 022
[ $# -ge 2 ] || { echo "usage: $0 BINARY DIRECTORY [NATIVE]; to build the binary too, run cargo xtask release" >&2; exit 2; }
binary=$(realpath "$1") output=$(realpath -m "$2") native=$(realpath "${3:-$1}")
cd "$(dirname "$0")/../.."

case $(LC_ALL=C readelf --file-header "$binary") in
    *X86-64*) architecture=amd64 target=x86_64-unknown-linux-gnu ;;
    *AArch64*) architecture=arm64 target=aarch64-unknown-linux-gnu ;;
    *) echo "$0: $binary is not a Linux program for amd64 or arm64" >&2; exit 1 ;;
esac
maintainer="${DEBFULLNAME:-The wharfie developers} <${DEBEMAIL:-wharfie@example.org}>"
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH LC_ALL=C

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
doc=$root/usr/share/doc/wharfie
man=$root/usr/share/man/man1
mkdir -p "$root/DEBIAN" "$doc" "$man"

install -D -m 755 "$binary" "$root/usr/bin/wharfie"
version=$("$native" version --short)
install -D -m 644 cli/crates/commands/src/commands/agent/wharfie.service "$root/usr/lib/systemd/system/wharfie.service"
install -D -m 644 cli/debian/agent.yaml "$root/etc/wharfie/agent.yaml"
scripts=cli/crates/commands/src/commands/completion
install -D -m 644 $scripts/wharfie.bash "$root/usr/share/bash-completion/completions/wharfie"
install -D -m 644 $scripts/wharfie.zsh "$root/usr/share/zsh/vendor-completions/_wharfie"
install -D -m 644 $scripts/wharfie.fish "$root/usr/share/fish/vendor_completions.d/wharfie.fish"

# manual COMMAND…: generates the man pages of the command and its subcommands.
manual() {
    name=$(echo wharfie "$@" | tr ' ' -)
    # help2man takes a single program, and names the page after it.
    printf '#!/bin/sh\nexec "%s" %s "$@"\n' "$native" "$*" >"$work/$name"
    chmod +x "$work/$name"
    help=$("$work/$name" --help)
    help2man --no-info --locale=C.UTF-8 --version-string="$version" --name="$(echo "$help" | head -n 1)" --output="$man/$name.1" "$work/$name"
    for command in $(echo "$help" | awk '/Commands:$/ { listed = 1; next } /^$/ { listed = 0 } listed && /^  [a-z]/ { print $1 }'); do
        [ "$command" = help ] || (manual "$@" "$command")
    done
}
manual
gzip -9n "$man"/*.1

cp cli/debian/copyright "$doc/copyright"
python3 cli/release/libraries.py notices $target >"$doc/third-party-notices"
gzip -9n "$doc/third-party-notices"
gzip -9nc CHANGELOG.md >"$doc/CHANGELOG.md.gz"
cat <<CHANGELOG | gzip -9n >"$doc/changelog.gz"
wharfie ($version) unstable; urgency=medium

  * CHANGELOG.md.gz says what is new.

 -- $maintainer  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
CHANGELOG

# The oldest C library that provides every function that the binary uses.
libc=$(readelf --version-info "$binary" | grep -o 'GLIBC_[0-9][0-9.]*' | sort -uV | tail -n 1 | cut -d _ -f 2)
libgcc=$(readelf --dynamic "$binary" | sed -n 's/.*libgcc_s.*/ libgcc-s1,/p')
cat >"$root/DEBIAN/control" <<CONTROL
Package: wharfie
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Section: admin
Priority: optional
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f 1)
Depends: libc6 (>= $libc),$libgcc nftables, passwd
Recommends: apparmor, ca-certificates
Suggests: git, restic
Description: runs compose.yaml stacks on one host or on many
 wharfie takes a compose.yaml and runs it on one Linux host or on a cluster,
 with its own container engine. Commands, options and exit codes are the same as
 in Docker Compose, and the socket speaks the Docker Engine API.
 .
 Containers keep running while the package is upgraded.
CONTROL
echo /etc/wharfie/agent.yaml >"$root/DEBIAN/conffiles"
for script in postinst prerm postrm; do
    install -m 755 "cli/debian/$script" "$root/DEBIAN/$script"
done
(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"

package=$output/wharfie_${version}_$architecture.deb
mkdir -p "$output"
# Debian 11 cannot read zstd, which is the default on Ubuntu.
dpkg-deb -Zxz --root-owner-group --build "$root" "$package" >&2
echo "$package"
