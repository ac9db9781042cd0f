#!/bin/sh
# Installs what the tests need (Debian 12 or 13, root, a Rust toolchain) and runs them.
#
#   tests/run.sh               every test except those in tests/slow.txt, as in CI
#   tests/run.sh --all         every test
#   tests/run.sh FILTER        the tests whose names contain FILTER, slow or not
#
# Property tests try the same cases in each run, so that a change fails for what it changed;
# PROPTEST_RNG_SEED=N tries others.
#
# At the end stands what failed, with its output; the whole is in target/tests.log. After
# WHARFIE_TESTS_LIMIT seconds (7200) what still runs is killed, and has failed. The tests run in a pid namespace
# of their own, so that nothing outlives them, whatever happens.
set -eu
cd "$(dirname "$0")/.."

[ "$(id -u)" = 0 ] || { echo "tests/run.sh: the tests make containers and networks: run them as root" >&2; exit 1; }

case ${1:-} in
    '') set -- regular ;;
    --all) shift; set -- all "$@" ;;
    *) set -- all "$@" ;;
esac

limit=${WHARFIE_TESTS_LIMIT:-7200}
began=$(date +%s)
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"
# Scenarios mostly wait: for health checks, grace periods and elections.
export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(($(nproc) * 3))}"
export NEXTEST_TEST_THREADS="$RUST_TEST_THREADS"
mkdir -p target
# Two runs in one checkout have a log each.
log=$(mktemp target/tests.XXXXXX)
trap 'mv -f "$log" target/tests.log' EXIT

# bounded COMMAND…: for as long as is left.
bounded() {
    left=$((began + limit - $(date +%s)))
    [ "$left" -gt 0 ] || { echo "tests/run.sh: $limit seconds have gone by" >&2; return 137; }
    timeout --signal=KILL "$left" "$@"
}

# The shell is the namespace's process 1, which reaps what the tests orphan: it must not become cargo.
run_tests() {
    bounded unshare --pid --fork --kill-child --mount-proc \
        sh -c 'cargo xtask test "$@"; exit $?' sh "$@"
}

# What the log says of each test program that failed, and which tests had no end. Backtraces would push the messages
# out of a shortened CI log: they are further up.
failures() {
    awk '
        /^     Running |^   Doc-tests / { program = $0; said = 0 }
        /^failures:$/ { showing = 1; if (!said++) print "\n" program }
        /^stack backtrace:$/ { tracing = 1 }
        /^(note: |---- |failures:$)/ { tracing = 0 }
        showing && !tracing { print }
        /^test result:/ { showing = 0; split("", slow) }
        /^test .* has been running for over/ { slow[$2] = program }
        /^test .* \.\.\. / { delete slow[$2] }
        END { for (test in slow) print "\nno end of " test "\n" slow[test] }
    ' "$log"
}

# The same for nextest: each failed test with the beginning of its message. The documentation tests run after nextest's
# own summary, and would push that out of a shortened CI log.
nextest_failures() {
    awk '
        /^ +Summary \[/ { ended = 1 }
        !ended { next }
        /^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[/ { print; left = 0 }
        / panicked at / { left = 12 }
        /^ *(stack backtrace:|note: run with)/ { left = 0 }
        left > 0 && NF { print substr($0, 1, 300); left-- }
        /^error: test run failed/ { exit }
    ' "$log"
}

bounded tests/install.sh

code=$log.code
{ run_tests "$@" 2>&1 && echo 0 >"$code" || echo $? >"$code"; } | tee "$log"
result=$(cat "$code")
rm -f "$code"
[ "$1" = all ] || echo "tests/run.sh: $(grep -c '^[^#]' tests/slow.txt) slow tests were skipped. To run them: cargo xtask test slow"
[ "$result" = 0 ] && exit 0
echo
echo "======== what failed (exit code $result)"
if grep -q 'Nextest run ID' "$log"; then nextest_failures; else failures; fi
[ "$result" != 137 ] || echo "the limit of $limit seconds was reached after $(($(date +%s) - began)): the rest did not run"
grep -E '^error(\[|:)' "$log" || true
exit 1
