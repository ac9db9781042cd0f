#!/bin/sh
# The tar crate changes the target of a symbolic link when it writes the link, unless the target is long.
#
# Seen with tar 0.4.46 (crates.io), through `Builder::append_link`, and read back with GNU tar:
#
#     short -> a/b/c
#     long -> xxx…//b/./c
#
# Both links were given a target that ends with `//b/./c`. A target of more than 100 bytes goes into an extension header,
# and stays as it is. So a tree does not survive packing and unpacking, and the digest of an image layer depends on
# whether its files have been through an archive.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
mkdir "$temp/src"
cat >"$temp/Cargo.toml" <<'TOML'
[package]
name = "links"
version = "0.0.0"
edition = "2021"

[dependencies]
tar = { version = "=0.4.46", default-features = false }
TOML
cat >"$temp/src/main.rs" <<'RUST'
fn main() {
    let mut archive = tar::Builder::new(std::io::stdout());
    for (name, first) in [("short", "a".to_owned()), ("long", "x".repeat(120))] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        archive.append_link(&mut header, name, format!("{first}//b/./c")).unwrap();
    }
    archive.finish().unwrap();
}
RUST
cargo run -q --manifest-path "$temp/Cargo.toml" >"$temp/links.tar"
tar -tvf "$temp/links.tar" | grep -oE '(short|long) -> .*' | sed -E 's/x{120}/xxx…/' >"$temp/seen"
cat "$temp/seen"
printf '%s\n' 'short -> a/b/c' 'long -> xxx…//b/./c' |
    cmp -s - "$temp/seen" || { echo "the behaviour has changed" >&2; exit 1; }
