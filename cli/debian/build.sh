#!/bin/sh
# Builds the Debian package, and prints its path:
#
#   cli/debian/build.sh [DIRECTORY]      (target/)
#
# It needs a Rust toolchain, binutils, help2man, python3 and dpkg. Set WHARFIE to package a binary that is built
# already. The package installs on the Debian release where the binary was built, and on later ones.
#
# Files that only the package needs are next to this script. The unit and the completions come from the binary.
set -eu
output=$(realpath "${1:-$(dirname "$0")/../../target}")
cd "$(dirname "$0")/../.."

if [ -z "${WHARFIE:-}" ]; then
    # Panic messages include source paths, and the package must not reveal the builder's home directory.
    export RUSTFLAGS="${RUSTFLAGS:-} --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo --remap-path-prefix=$PWD=wharfie"
    cargo build --locked --profile dist >&2
    WHARFIE=target/dist/wharfie
fi
maintainer="${DEBFULLNAME:-The wharfie developers} <${DEBEMAIL:-wharfie@example.org}>"
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH LC_ALL=C

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
doc=$root/usr/share/doc/wharfie
man=$root/usr/share/man/man1
mkdir -p "$root/DEBIAN" "$doc" "$man"

install -D -m 755 "$WHARFIE" "$root/usr/bin/wharfie"
strip --strip-unneeded --remove-section=.comment "$root/usr/bin/wharfie"
version=$("$root/usr/bin/wharfie" version --short)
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
    printf '#!/bin/sh\nexec "%s" %s "$@"\n' "$root/usr/bin/wharfie" "$*" >"$work/$name"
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
python3 cli/debian/notices.py | gzip -9n >"$doc/third-party-notices.gz"
gzip -9nc CHANGELOG.md >"$doc/CHANGELOG.md.gz"
cat <<CHANGELOG | gzip -9n >"$doc/changelog.gz"
wharfie ($version) unstable; urgency=medium

  * CHANGELOG.md.gz says what is new.

 -- $maintainer  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
CHANGELOG

# The oldest C library that provides every function that the binary uses.
libc=$(objdump -T "$root/usr/bin/wharfie" | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1 | cut -d _ -f 2)
cat >"$root/DEBIAN/control" <<CONTROL
Package: wharfie
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: $maintainer
Section: admin
Priority: optional
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f 1)
Depends: libc6 (>= $libc), libgcc-s1, nftables, passwd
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

package=$output/wharfie_${version}_$(dpkg --print-architecture).deb
mkdir -p "$output"
dpkg-deb --root-owner-group --build "$root" "$package" >&2
echo "$package"
