#!/usr/bin/env bash
# Takes the screenshots in this directory again, from a cluster of three hosts made of namespaces.
#
#   docs/images/renew.sh        needs root, chromium, and one earlier run of tests/run.sh
set -eu
cd "$(dirname "$0")"

WHARFIE_SCREENSHOTS=$PWD cargo test --workspace --test scenarios -- --ignored browser::take_the_screenshots
