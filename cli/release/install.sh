#!/bin/sh
# Installs wharfie from the files of a release, after verifying them against the release's SHA256SUMS.
#
# PREFIX/bin/wharfie is the program: all of it on Linux, and the client on macOS. PREFIX/lib/wharfie gets the archives for
# Linux, which `wharfie cluster init USER@HOST` copies to servers. Nothing is replaced until everything has been verified.
set -eu

usage() {
    cat <<'USAGE'
Usage: install.sh [--prefix PREFIX] LOCATION

Install wharfie from LOCATION: the directory or the https:// URL that holds the files of a release.

Options:
  --prefix PREFIX  Install into PREFIX/bin and PREFIX/lib/wharfie [default: /usr/local]
USAGE
}

# fail MESSAGE [HINT]
fail() {
    echo "error: $1" >&2
    [ $# = 1 ] || echo "hint: $2" >&2
    exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

# Prints this machine's platform, as in the names of the archives.
platform() {
    system=$(uname -s) machine=$(uname -m)
    # A shell that runs under Rosetta reports x86_64.
    if [ "$system" = Darwin ] && [ "$(sysctl -n hw.optional.arm64 2>/dev/null)" = 1 ]; then machine=arm64; fi
    case "$system $machine" in
        "Linux x86_64") echo linux-amd64 ;;
        "Linux aarch64" | "Linux arm64") echo linux-arm64 ;;
        "Darwin arm64") echo darwin-arm64 ;;
        *) fail "there is no release for $system on $machine" "Releases are for Linux on amd64 and arm64, and for macOS on arm64." ;;
    esac
}

# fetch NAME: copies a file of the release to the staging directory.
fetch() {
    case $location in
        https://*)
            has curl || fail "downloading needs curl" "Install it, or download the files and name their directory."
            curl --fail --silent --show-error --location --proto =https --proto-redir =https --retry 3 \
                --output "$staging/$1" "$location/$1" || fail "cannot download $location/$1"
            ;;
        *) cp -- "$location/$1" "$staging/$1" || fail "cannot read $location/$1" ;;
    esac
}

# archive_for PLATFORM: prints the name of the platform's archive, or nothing if the release has none.
archive_for() {
    names=$(sed -n "s/^[0-9a-f]\{64\}  \(wharfie-[0-9][0-9A-Za-z.-]*-$1\.tar\.gz\)\$/\1/p" "$staging/SHA256SUMS")
    [ "$(echo "$names" | wc -l)" -le 1 ] || fail "$location/SHA256SUMS lists several archives for $1"
    echo "$names"
}

verify() {
    expected=$(awk -v name="$1" '$2 == name { print $1 }' "$staging/SHA256SUMS")
    if has sha256sum; then found=$(sha256sum <"$staging/$1"); else found=$(shasum -a 256 <"$staging/$1"); fi
    [ "${found%% *}" = "$expected" ] ||
        fail "$1 does not match its checksum in SHA256SUMS" "The file is damaged or has been changed. Nothing was installed."
}

parse_arguments() {
    prefix=/usr/local location=
    while [ $# -gt 0 ]; do
        case $1 in
            --prefix) [ $# -ge 2 ] || fail "--prefix needs a directory"; prefix=$2; shift ;;
            --prefix=*) prefix=${1#*=} ;;
            -h | --help) usage; exit 0 ;;
            -*) fail "unknown option $1" "See \`install.sh --help\`." ;;
            *) [ -z "$location" ] || fail "unexpected argument $1" "See \`install.sh --help\`."; location=$1 ;;
        esac
        shift
    done
    case $prefix in /*) ;; '') fail "--prefix needs a directory" ;; *) prefix=$PWD/$prefix ;; esac
    case $location in
        '') usage >&2; exit 1 ;;
        https://*) location=${location%/} ;;
        *://*) fail "$location is not an https:// URL" "Whoever can change a download can change its checksum too." ;;
    esac
}

main() {
    parse_arguments "$@"
    own=$(platform)
    umask 022
    bin=$prefix/bin lib=$prefix/lib/wharfie
    # Staging in the prefix lets the files be renamed into place, and works if /tmp is mounted with `noexec`.
    { mkdir -p "$bin" && staging=$(mktemp -d "$bin/.wharfie.XXXXXX"); } 2>/dev/null ||
        fail "cannot write to $bin" "Run the script with sudo, or add \`--prefix ~/.local\`."
    trap 'rm -rf "$staging"' EXIT
    trap 'exit 1' HUP INT TERM

    fetch SHA256SUMS
    archive=$(archive_for "$own")
    [ -n "$archive" ] || fail "$location/SHA256SUMS lists no archive for $own"
    for_servers=
    for server in linux-amd64 linux-arm64; do
        name=$(archive_for $server)
        [ -n "$name" ] || echo "warning: this release has no archive for $server, and cannot set up such servers" >&2
        for_servers="$for_servers $name"
    done
    for name in $archive $for_servers; do
        [ -e "$staging/$name" ] || { fetch "$name"; verify "$name"; }
    done
    tar -xzof "$staging/$archive" -C "$staging" wharfie
    version=$("$staging/wharfie" version --short) ||
        fail "the program does not run on this machine" "On Linux, it needs glibc 2.28 or later. Nothing was installed."

    { mkdir -p "$lib" && [ -w "$lib" ]; } || fail "cannot write to $lib" "Run the script with sudo, or add \`--prefix ~/.local\`."
    rm -f "$lib"/wharfie-*.tar.gz
    for name in $for_servers SHA256SUMS; do
        chmod 644 "$staging/$name"
        mv -f "$staging/$name" "$lib/$name"
    done
    mv -f "$staging/wharfie" "$bin/wharfie"

    echo "Installed wharfie $version as $bin/wharfie."
    case :$PATH: in *:"$bin":*) ;; *) echo "Add $bin to your PATH." ;; esac
}

# A script that is cut short in a pipe does nothing.
main "$@"
