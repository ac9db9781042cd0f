//! Counts, and amounts of memory, disk space and CPU time, formatted for messages.

use std::fmt;

/// Displays as `512 B`, `23.5 GiB`. Rounds down, so that free space is never overstated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bytes(pub u64);

/// Thousandths of a CPU. Displays as `1 CPU`, `0.25 CPUs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cpus(pub u64);

/// Formats a count with a noun that has a regular plural: `1 container`, `0 containers`.
pub fn plural<N>(count: N, noun: &str) -> String
where
    N: fmt::Display + PartialEq + From<u8>,
{
    let ending = if count == N::from(1) { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
        let power = self.0.max(1).ilog(1024);
        let unit = UNITS[power as usize];
        let tenths = (u128::from(self.0) * 10) >> (10 * power);
        match (tenths / 10, tenths % 10) {
            (whole, 0) => write!(f, "{whole} {unit}"),
            (whole, tenth) => write!(f, "{whole}.{tenth} {unit}"),
        }
    }
}

impl fmt::Display for Cpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 1000, self.0 % 1000) {
            (1, 0) => f.write_str("1 CPU"),
            (whole, 0) => write!(f, "{whole} CPUs"),
            (whole, part) => {
                let digits = format!("{part:03}");
                write!(f, "{whole}.{} CPUs", digits.trim_end_matches('0'))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        let counts = [0, 1, 2].map(|count| plural(count, "node"));
        assert_eq!(counts, ["0 nodes", "1 node", "2 nodes"]);
    }

    #[test]
    fn amounts_have_a_unit_and_no_needless_digits() {
        let sizes = [0, 1023, 1536, 500 << 30, u64::MAX].map(|size| Bytes(size).to_string());
        assert_eq!(sizes, ["0 B", "1023 B", "1.5 KiB", "500 GiB", "15.9 EiB"]);
        let cpus = [0, 250, 1000, 1005].map(|millis| Cpus(millis).to_string());
        assert_eq!(cpus, ["0 CPUs", "0.25 CPUs", "1 CPU", "1.005 CPUs"]);
    }
}
