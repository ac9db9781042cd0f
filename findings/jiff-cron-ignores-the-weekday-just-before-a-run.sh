#!/bin/sh
# jiff-cron returns a time on the wrong day of the week if the search starts less than a second before the time of day.
#
# Seen with jiff-cron 0.3.0 and jiff 0.2.43 (crates.io), for `0 5 4 * * Mon` (Mondays at 04:05) in UTC:
#
#     after Sun 04:04:59 comes Mon 04:05:00
#     after Sun 04:04:59.5 comes Sun 04:05:00
#
# A start with a fraction of a second, such as the current time, is rounded up. The result is returned if it matches
# every field except the day of the week, which is not checked.
set -eu
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
mkdir "$temp/src"
cat >"$temp/Cargo.toml" <<'TOML'
[package]
name = "schedule"
version = "0.0.0"
edition = "2021"

[dependencies]
jiff = { version = "=0.2.43", features = ["tzdb-bundle-always"] }
jiff-cron = "=0.3.0"
TOML
cat >"$temp/src/main.rs" <<'RUST'
fn main() {
    let schedule: jiff_cron::Schedule = "0 5 4 * * Mon".parse().unwrap();
    for time in ["04:04:59", "04:04:59.5"] {
        let start: jiff::Zoned = format!("2026-02-01T{time}[UTC]").parse().unwrap();
        let next = schedule.after(start.clone()).next().unwrap();
        println!("after {} {time} comes {}", start.strftime("%a"), next.strftime("%a %T"));
    }
}
RUST
cargo run -q --manifest-path "$temp/Cargo.toml" >"$temp/seen"
cat "$temp/seen"
printf '%s\n' \
    'after Sun 04:04:59 comes Mon 04:05:00' \
    'after Sun 04:04:59.5 comes Sun 04:05:00' |
    cmp -s - "$temp/seen" || { echo "the behavior has changed" >&2; exit 1; }
