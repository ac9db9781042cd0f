#!/bin/sh
# Installs the cross-compilers of `cargo xtask release` into a directory, unless it has them. Needs micromamba and Python.
#
#   cli/release/tools.sh DIRECTORY
#
# Zig compiles the C code and links. It has the symbol tables of old C libraries and of macOS, so no sysroot is needed.
# conda-forge has no standard library of this Rust version for Linux on arm64, so that one is built from source.
set -eu
tools=$1
rust=1.96.0
python_packages="ziglang==0.17.1 cargo-zigbuild==0.24.1"

[ "$(cat "$tools/versions" 2>/dev/null)" != "$rust $python_packages" ] || exit 0
[ "$(uname -sm)" = "Linux x86_64" ] || { echo "error: a release is built on Linux on x86-64" >&2; exit 1; }
command -v micromamba >/dev/null || { echo "error: the cross-compilers come from conda-forge: install micromamba" >&2; exit 1; }

# Without dependencies, because they include a C compiler that would replace the host's.
micromamba create --yes --quiet --no-deps --prefix "$tools/rust" --override-channels --channel conda-forge \
    rust=$rust rust-src=$rust rust-std-x86_64-unknown-linux-gnu=$rust rust-std-aarch64-apple-darwin=$rust
python3 -m venv "$tools/venv"
# shellcheck disable=SC2086 # a list of words
"$tools/venv/bin/pip" install --quiet --disable-pip-version-check $python_packages
echo "$rust $python_packages" >"$tools/versions"
