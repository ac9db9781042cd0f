#!/bin/sh
# A RUSTC_WORKSPACE_WRAPPER that adds the coverage counters of libFuzzer to this repository's crates.
#
# Unlike RUSTFLAGS, it leaves the dependencies alone, so they are shared with `cargo test`. Their generic code is
# still instrumented wherever our crates instantiate it.
set -eu
case ${CARGO_PKG_NAME-} in
# Parsers spend their time in their own loops. For the other crates, optimizing takes longer than it saves.
wharfie-archive | wharfie-compose | wharfie-dockerfile | wharfie-syntax) level=1 ;;
*) level=0 ;;
esac
exec "$@" -C opt-level=$level -C debug-assertions=on -C lto=off -C passes=sancov-module \
    -C llvm-args=-sanitizer-coverage-level=3 \
    -C llvm-args=-sanitizer-coverage-inline-8bit-counters \
    -C llvm-args=-sanitizer-coverage-pc-table \
    -C llvm-args=-sanitizer-coverage-trace-compares
