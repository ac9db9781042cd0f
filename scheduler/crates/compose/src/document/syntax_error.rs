//! Explains YAML scanner errors.
//!
//! The scanner reports the YAML grammar rule that failed. This module inspects the line and names
//! the likely cause. Unrecognized errors keep the scanner's message.

use std::ops::Range;

/// An error with the text to underline, and help if the cause is known.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SyntaxError {
    pub(super) title: String,
    pub(super) help: Option<String>,
    pub(super) range: Range<usize>,
}

/// Explains the scanner error `info` at byte offset `at` of `text`.
pub(super) fn explain(info: &str, text: &str, at: usize) -> SyntaxError {
    let line = Line::containing(text, at);
    let error = |title: &str, help: &str| SyntaxError {
        title: title.to_owned(),
        help: (!help.is_empty()).then(|| help.to_owned()),
        range: at..at + 1,
    };
    match info {
        _ if info.starts_with("tabs disallowed") || line.indent.contains('\t') => SyntaxError {
            range: line.start..line.start + line.indent.len(),
            ..error(
                "tabs cannot be used for indentation",
                "indent with spaces, two for each level",
            )
        },
        _ if info.starts_with("invalid indentation in multiline quoted") => error(
            "this line continues a quoted string, but is not indented enough",
            "check whether a quote above is not closed",
        ),
        _ if info.starts_with("illegal placement of ':'") => error(
            "unexpected `:`",
            "check whether a `[` or `{` above is not closed",
        ),
        _ if info.starts_with("mapping values are not allowed") => line.second_value(text, at),
        _ if info.contains("did not find expected key") => {
            if line.rest.starts_with('-') {
                error(
                    "a mapping cannot contain list items",
                    "write either `KEY: VALUE` or `- VALUE` on every line",
                )
            } else {
                error(
                    "the indentation of this line matches no key above",
                    "align it with the other keys of its mapping",
                )
            }
        }
        _ if info.contains("unknown anchor") => {
            let alias = first_word(&text[at..]);
            let name = alias.trim_start_matches('*');
            SyntaxError {
                title: format!("the anchor `&{name}` is not defined above"),
                help: Some(format!(
                    "write `\"{alias}\"` if it is a string that begins with `*`"
                )),
                range: at..at + alias.len().max(1),
            }
        }
        _ if info.starts_with("while scanning an anchor or alias") => {
            reserved_character(text, at, "begins the name of an anchor")
        }
        _ if info.starts_with("unexpected character") => {
            reserved_character(text, at, "is reserved in YAML")
        }
        _ => error(&format!("invalid YAML: {}", info.replace('\n', " ")), ""),
    }
}

/// Returns the error for a plain value that begins with a YAML syntax character.
fn reserved_character(text: &str, at: usize, reason: &str) -> SyntaxError {
    let value = text[at..].lines().next().unwrap_or_default().trim_end();
    let first = value.chars().next().unwrap_or(' ');
    let quoted = value.replace('\'', "''");
    SyntaxError {
        title: format!("an unquoted value cannot begin with `{first}`, which {reason}"),
        help: Some(format!("write it in quotes: `'{quoted}'`")),
        range: at..at + value.len().max(1),
    }
}

fn first_word(text: &str) -> &str {
    let end = text.find(|c: char| c.is_whitespace() || matches!(c, ',' | ']' | '}'));
    &text[..end.unwrap_or(text.len())]
}

/// A line, split after its indentation.
struct Line<'a> {
    start: usize,
    indent: &'a str,
    rest: &'a str,
}

impl<'a> Line<'a> {
    fn containing(text: &'a str, at: usize) -> Self {
        let start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let line = text[start..].lines().next().unwrap_or_default();
        let rest = line.trim_start_matches([' ', '\t']);
        Self {
            start,
            indent: &line[..line.len() - rest.len()],
            rest,
        }
    }

    /// Returns the error for a `:` that follows a complete value, either on the same line or on a
    /// less indented line above.
    fn second_value(&self, text: &str, at: usize) -> SyntaxError {
        let before = text[self.start + self.indent.len()..at].trim_start_matches("- ");
        if let Some((key, _)) = before.split_once(": ") {
            let value = self.rest.split_once(": ").map_or("", |(_, value)| value);
            return SyntaxError {
                title: "unexpected second `: ` on this line".to_owned(),
                help: Some(format!("write the value in quotes: `{key}: \"{value}\"`")),
                range: at..at + 1,
            };
        }
        let lines_above = text[..self.start].trim_end().lines();
        let above = lines_above.last().unwrap_or_default().trim();
        let without_space = above
            .split_once(':')
            .filter(|(_, value)| !value.is_empty() && !value.starts_with(' '));
        let help = match without_space {
            Some((key, value)) => {
                format!("write a space after the `:` of the line above: `{key}: {value}`")
            }
            None => {
                format!("the line above, `{above}`, already has a value: use its indentation")
            }
        };
        SyntaxError {
            title: "this line is indented as if it belonged to the line above".to_owned(),
            help: Some(help),
            range: self.start + self.indent.len()..at,
        }
    }
}
