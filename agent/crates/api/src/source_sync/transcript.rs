//! Keeps the end of the output of `up`, and finds the error in it. Pure.

use wharfie_model::variables::Mask;

const MAX_ERROR_CHARS: usize = 300;

pub(crate) struct Transcript {
    max_bytes: usize,
    bytes: Vec<u8>,
    is_clipped: bool,
}

impl Transcript {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            bytes: Vec::new(),
            is_clipped: false,
        }
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
        let surplus = self.bytes.len().saturating_sub(self.max_bytes);
        self.bytes.drain(..surplus);
        self.is_clipped |= surplus > 0;
    }

    /// Returns the text without control characters, with which a repository could command an administrator's terminal.
    pub(crate) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        let text = text.replace(|c: char| c.is_control() && c != '\n' && c != '\t', "");
        if !self.is_clipped {
            return text;
        }
        let whole_lines = text
            .split_once('\n')
            .map_or(text.as_str(), |(_, rest)| rest);
        format!("[earlier output omitted]\n{whole_lines}")
    }

    /// Returns the last error message in one line. It goes into events and alerts, so the variables in it are hidden.
    pub(super) fn error(&self, mask: &Mask) -> Option<String> {
        let text = format!("\n{}", self.text());
        let mut lines = text.rsplit_once("\nerror: ")?.1.lines();
        let mut message = lines.next()?.to_owned();
        if message.ends_with(':') {
            let items = lines.map_while(|line| line.strip_prefix("  "));
            message = format!("{message} {}", Vec::from_iter(items).join("; "));
        }
        Some(mask.apply(&message).chars().take(MAX_ERROR_CHARS).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_last_whole_lines_without_control_characters() {
        let mut transcript = Transcript::new(1000);
        transcript.push(b"#1 error: of a step\n");
        assert_eq!(transcript.error(&Mask::default()), None);
        transcript.push("€".repeat(1000).as_bytes());
        transcript.push(b"\nerror: \x1bno\r such image\nhint: Pull it.\n");
        let expected = "[earlier output omitted]\nerror: no such image\nhint: Pull it.\n";
        assert_eq!(transcript.text(), expected);
        assert_eq!(transcript.error(&Mask::default()).unwrap(), "no such image");
    }

    #[test]
    fn an_error_includes_its_list_and_no_secret() {
        let mut transcript = Transcript::new(1000);
        transcript.push(b"error: excludes:\n  port 1\n  hunter2\nhint: Ask.\n");
        let error = transcript.error(&Mask::new([("A", "1"), ("B", "hunter2")]));
        assert_eq!(error.unwrap(), "excludes: port 1; ***");
    }
}
