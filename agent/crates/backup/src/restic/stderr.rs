//! Sorts the lines on restic's standard error. A line counts as a warning unless it is known to be harmless.

use serde::Deserialize;

/// The number of lines that an error shows. The first one usually has the cause, and the last ones the result.
const MAX_SUMMARY_LINES: usize = 5;
const MAX_LINES: usize = 1000;
/// restic 0.14 retries the read of a missing file for 45 seconds.
const MAX_MISSES: usize = 3;

/// The messages of ssh and rclone, and those about restic's cache, which is optional.
const HARMLESS_PREFIXES: [&str; 8] = [
    "subprocess ",
    "rclone: ",
    "unable to open cache",
    "unable to find old cache",
    "unable to remove ",
    "error clearing ",
    "warning: running prune without a cache",
    "error while unlocking",
];
/// A request that fails in the end has a line of its own.
const HARMLESS_PARTS: [&str; 3] = [
    ") returned error, retrying after ",
    ") operation successful after ",
    "(<lock/",
];
/// How the backends and the index say that something does not exist.
const ABSENT: [&str; 5] = [
    "no such file",
    "does not exist",
    "NoSuchKey",
    "not found in repository",
    "not found in index",
];

#[derive(Default)]
pub(super) struct Stderr {
    lines: Vec<String>,
    warnings: Vec<String>,
    /// The last line about a file of the repository that does not exist, and the number of such lines.
    missing: Option<(String, usize)>,
}

impl Stderr {
    pub(super) fn push(&mut self, line: &[u8], redact: impl Fn(&str) -> String) {
        let Some(text) = message(line).map(|text| redact(&text)) else {
            return;
        };
        let line = format!("{text:.300}");
        if is_about_missing_data(&text) {
            let count = self.missing.take().map_or(0, |(_, count)| count);
            self.missing = Some((line.clone(), count + 1));
        }
        if !is_harmless(&text) && self.warnings.len() < MAX_LINES {
            self.warnings.push(line.clone());
        }
        if self.lines.len() == MAX_SUMMARY_LINES {
            self.lines.remove(1);
        }
        self.lines.push(line);
    }

    pub(super) fn warnings(self) -> Vec<String> {
        self.warnings
    }

    pub(super) fn last(&self) -> Option<&String> {
        self.lines.last()
    }

    pub(super) fn summary(&self) -> Option<String> {
        (!self.lines.is_empty()).then(|| summary(&self.lines))
    }

    pub(super) fn missing(&self) -> Option<&str> {
        self.missing.as_ref().map(|(line, _)| line.as_str())
    }

    /// Like [`Self::missing`], once there is no point in more retries.
    pub(super) fn missing_for_good(&self) -> Option<&str> {
        let (line, count) = self.missing.as_ref()?;
        (*count >= MAX_MISSES).then_some(line)
    }
}

pub(super) fn summary(lines: &[String]) -> String {
    let mut lines = Vec::from_iter(lines.iter().take(MAX_SUMMARY_LINES).map(String::as_str));
    lines.dedup_by(|one, other| one.contains("retrying") && other.contains("retrying"));
    lines.join("; ")
}

fn is_harmless(line: &str) -> bool {
    HARMLESS_PREFIXES.iter().any(|it| line.starts_with(it))
        || HARMLESS_PARTS.iter().any(|it| line.contains(it))
}

fn is_about_missing_data(line: &str) -> bool {
    let is_read = ["(<data/", "(<snapshot/", " not found in "]
        .iter()
        .any(|it| line.contains(it));
    is_read
        && !line.contains("Save(")
        && !line.contains("Remove(")
        && ABSENT.iter().any(|it| line.contains(it))
}

/// Returns the text of a line, unless it is part of a stack trace.
fn message(line: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Json {
        message: String,
    }
    let text = serde_json::from_slice::<Json>(line).map_or_else(
        |_| String::from_utf8_lossy(line).into_owned(),
        |it| it.message,
    );
    let is_noise = text.starts_with('\t')
        || !text.trim().contains([' ', '{'])
        || text.starts_with("Is there a repository");
    (!is_noise).then(|| {
        text.trim()
            .trim_start_matches("Fatal: ")
            .replace('\n', "; ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_warning_unless_it_is_known_to_be_harmless() {
        let mut stderr = Stderr::default();
        for line in [
            "subprocess ssh: Warning: Permanently added 'host' (ED25519) to the list of known hosts.",
            "Save(<data/d257765605>) returned error, retrying after 552ms: connection reset",
            "something that a later version says",
            "\tgithub.com/restic/restic/internal/restic/snapshot.go:122",
            r#"{"message_type":"error","during":"archival","item":"/data"}"#,
        ] {
            stderr.push(line.as_bytes(), str::to_owned);
        }
        assert_eq!(stderr.missing(), None);
        let warnings = stderr.warnings();
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert_eq!(warnings[0], "something that a later version says");
    }
}
