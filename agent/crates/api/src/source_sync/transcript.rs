//! Keeps the end of the output of `up`, and finds the error in it. Pure.

/// Enough for an error with the last lines of a build or a container. The text is replicated.
const MAX_BYTES: usize = 8 << 10;
const MAX_ERROR_CHARS: usize = 300;

#[derive(Default)]
pub(super) struct Transcript {
    bytes: Vec<u8>,
    is_clipped: bool,
}

impl Transcript {
    pub(super) fn push(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
        let surplus = self.bytes.len().saturating_sub(MAX_BYTES);
        self.bytes.drain(..surplus);
        self.is_clipped |= surplus > 0;
    }

    /// Returns the text without control characters, with which a repository could command an administrator's terminal.
    pub(super) fn text(&self) -> String {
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

    /// Returns the first line of the last error message.
    pub(super) fn error(&self) -> Option<String> {
        let text = self.text();
        let line = text
            .lines()
            .rev()
            .find_map(|it| it.strip_prefix("error: "))?;
        Some(line.chars().take(MAX_ERROR_CHARS).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_last_whole_lines_without_control_characters() {
        let mut transcript = Transcript::default();
        transcript.push(b"#1 error: of a step\n");
        assert_eq!(transcript.error(), None);
        transcript.push("€".repeat(MAX_BYTES).as_bytes());
        transcript.push(b"\nerror: \x1bno\r such image\nhint: Pull it.\n");
        let expected = "[earlier output omitted]\nerror: no such image\nhint: Pull it.\n";
        assert_eq!(transcript.text(), expected);
        assert_eq!(transcript.error().unwrap(), "no such image");
    }
}
