use super::*;

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

pub(super) fn line(time: &str, text: &str) -> LogLine {
    LogLine {
        at: at(time),
        stream: StdStream::Stdout,
        text: Bytes::copy_from_slice(text.as_bytes()),
        is_whole: true,
    }
}

#[test]
fn a_position_counts_the_lines_with_the_same_time() {
    let first = LogPosition::after(&line("2026-01-01T00:00:01Z", "a"), None);
    let second = LogPosition::after(&line("2026-01-01T00:00:01Z", "b"), Some(first));
    assert_eq!((first.lines, second.lines), (1, 2));
    let later = LogPosition::after(&line("2026-01-01T00:00:02Z", "c"), Some(second));
    assert_eq!(later.lines, 1);
}

#[track_caller]
fn check_time(text: &str, expected: &str) {
    let parsed = match parse_time(text, at("2026-01-02T00:00:00Z")) {
        Ok(at) => at.to_string(),
        Err(error) => error.to_string(),
    };
    assert_eq!(parsed, expected);
}

#[test]
fn a_time_is_a_date_a_number_of_seconds_or_a_duration() {
    check_time("2026-01-01T10:00:00Z", "2026-01-01T10:00:00Z");
    check_time("1767225600", "2026-01-01T00:00:00Z");
    check_time("1767225600.5", "2026-01-01T00:00:00.5Z");
    check_time("1h30m", "2026-01-01T22:30:00Z");
    check_time(
        "yesterday",
        "invalid time `yesterday`: use a time (2026-01-02T13:23:37Z, 1767360217) or a duration (42m, 1h30m)",
    );
}

#[track_caller]
fn check_print(style: LogStyle, expected: &str) {
    let mut printer = LogPrinter::new(style);
    printer.expect("web-1");
    printer.expect("worker-1");
    printer.queue("web-1", &[line("2026-01-01T00:00:01.5Z", "hello")]);
    assert_eq!(std::str::from_utf8(&printer.queued), Ok(expected));
}

#[test]
fn prefixes_are_aligned_and_colored() {
    let plain = LogStyle {
        color: Color::Plain,
        prefix: Prefix::Shown,
        timestamps: Timestamps::Hidden,
    };
    check_print(plain, "web-1     | hello\n");
    check_print(
        LogStyle {
            color: Color::Ansi,
            ..plain
        },
        "\x1b[36mweb-1     | \x1b[0mhello\n",
    );
    check_print(
        LogStyle {
            prefix: Prefix::Hidden,
            ..plain
        },
        "hello\n",
    );
    check_print(
        LogStyle {
            timestamps: Timestamps::Shown,
            prefix: Prefix::Hidden,
            ..plain
        },
        "2026-01-01T00:00:01.500000000Z hello\n",
    );
}

#[test]
fn a_line_without_a_timestamp_gets_the_time_of_the_previous_one() {
    let newest = at("2026-01-01T00:00:01Z");
    let stamped = parse_line(
        StdStream::Stdout,
        Bytes::from("2026-01-01T00:00:02.25Z a b"),
        newest,
        &mut LastStamp::default(),
    );
    assert_eq!(stamped, line("2026-01-01T00:00:02.25Z", "a b"));
    assert_eq!(
        parse_line(
            StdStream::Stdout,
            Bytes::from("a b"),
            newest,
            &mut LastStamp::default()
        ),
        line("2026-01-01T00:00:01Z", "a b")
    );
}
