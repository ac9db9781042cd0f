#!/bin/sh
# jiff-cron skips a daily run on the day that daylight saving time starts or ends, although the time of the run is
# neither skipped nor repeated.
#
# Seen with jiff-cron 0.3.0 and jiff 0.2.43 (crates.io), for `0 0 12 * * *` (every day at noon) in Europe/Berlin:
#
#     after 03-22 00:30 comes 03-22 12:00
#     after 03-29 00:30 comes 03-30 12:00
#     after 10-25 00:30 comes 10-26 12:00
#
# The first day is an ordinary one. On the other two, the clocks change in the night, and the run at noon is lost. The
# search adds the difference between the hours as elapsed time, arrives at 13:30 or 11:30, and goes on to the next day.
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
    let schedule: jiff_cron::Schedule = "0 0 12 * * *".parse().unwrap();
    for day in ["03-22", "03-29", "10-25"] {
        let start: jiff::Zoned = format!("2026-{day}T00:30[Europe/Berlin]").parse().unwrap();
        let next = schedule.after(start).next().unwrap();
        println!("after {day} 00:30 comes {}", next.strftime("%m-%d %H:%M"));
    }
}
RUST
cargo run -q --manifest-path "$temp/Cargo.toml" >"$temp/seen"
cat "$temp/seen"
printf '%s\n' \
    'after 03-22 00:30 comes 03-22 12:00' \
    'after 03-29 00:30 comes 03-30 12:00' \
    'after 10-25 00:30 comes 10-26 12:00' |
    cmp -s - "$temp/seen" || { echo "the behavior has changed" >&2; exit 1; }
