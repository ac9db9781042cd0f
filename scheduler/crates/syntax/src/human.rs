//! Formats sizes and durations for people, as Docker does.
//!
//! Source: github.com/docker/go-units `HumanDuration`, `CustomSize`.

use std::time::Duration;

/// Formats a duration, such as `Less than a second`, `5 seconds`, `About a minute` or `2 weeks`.
pub fn duration(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    let minutes = seconds / 60;
    // Docker rounds hours, and derives days, weeks, months and years from them.
    let hours = seconds.saturating_add(1800) / 3600;
    if seconds < 1 {
        "Less than a second".to_owned()
    } else if seconds == 1 {
        "1 second".to_owned()
    } else if seconds < 60 {
        format!("{seconds} seconds")
    } else if minutes == 1 {
        "About a minute".to_owned()
    } else if minutes < 60 {
        format!("{minutes} minutes")
    } else if hours == 1 {
        "About an hour".to_owned()
    } else if hours < 48 {
        format!("{hours} hours")
    } else if hours < 24 * 7 * 2 {
        format!("{} days", hours / 24)
    } else if hours < 24 * 30 * 2 {
        format!("{} weeks", hours / 24 / 7)
    } else if hours < 24 * 365 * 2 {
        format!("{} months", hours / 24 / 30)
    } else {
        format!("{} years", hours / 24 / 365)
    }
}

const DECIMAL_UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/// Formats a size in decimal units with three significant digits: `7.83MB`.
pub fn decimal_size(bytes: u64) -> String {
    size(bytes, 1000.0, DECIMAL_UNITS, 3)
}

/// Formats a size with four significant digits, as Docker does for totals: `7.832MB`.
pub fn decimal_sum(bytes: u64) -> String {
    size(bytes, 1000.0, DECIMAL_UNITS, 4)
}

/// Formats a size in binary units with four significant digits: `7.832MiB`.
pub fn binary_size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    size(bytes, 1024.0, UNITS, 4)
}

fn size(bytes: u64, base: f64, units: [&str; 7], digits: usize) -> String {
    #[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    let integer_digits = if value < 10.0 {
        1
    } else if value < 100.0 {
        2
    } else if value < 1000.0 {
        3
    } else {
        4
    };
    let decimals = digits.saturating_sub(integer_digits);
    let mut number = format!("{value:.decimals$}");
    if number.contains('.') {
        number.truncate(number.trim_end_matches('0').trim_end_matches('.').len());
    }
    format!("{number}{}", units.get(unit).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_duration(seconds: u64, expected: &str) {
        assert_eq!(duration(Duration::from_secs(seconds)), expected);
    }

    #[test]
    fn durations_are_formatted_as_in_docker() {
        check_duration(0, "Less than a second");
        check_duration(1, "1 second");
        check_duration(59, "59 seconds");
        check_duration(61, "About a minute");
        check_duration(150, "2 minutes");
        check_duration(3600, "About an hour");
        check_duration(5400, "2 hours");
        check_duration(47 * 3600, "47 hours");
        check_duration(72 * 3600, "3 days");
        check_duration(20 * 86400, "2 weeks");
        check_duration(70 * 86400, "2 months");
        check_duration(800 * 86400, "2 years");
    }

    #[test]
    fn sizes_show_three_digits() {
        assert_eq!(decimal_size(0), "0B");
        assert_eq!(decimal_size(999), "999B");
        assert_eq!(decimal_size(7_830_000), "7.83MB");
        assert_eq!(decimal_size(133_400_000), "133MB");
        assert_eq!(decimal_size(1_200_000_000), "1.2GB");
    }

    #[test]
    fn totals_show_four_digits() {
        assert_eq!(decimal_sum(999), "999B");
        assert_eq!(decimal_sum(1_000), "1kB");
        assert_eq!(decimal_sum(1_234_000), "1.234MB");
        assert_eq!(decimal_sum(213_000_000), "213MB");
    }
}
