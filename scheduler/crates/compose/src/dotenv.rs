//! Parses `.env` and `env_file` files, which consist of `NAME=VALUE` lines.
//!
//! Source: Compose specification, "`.env` file syntax"; Docker Compose's reader where the
//! specification is silent.

use indexmap::IndexMap;
use wharfie_model::notation::variable;

use super::template::{Template, TemplateError};

/// Limit on the total size of a file's values, because each value may repeat the earlier ones.
const MAX_TOTAL_VALUE_BYTES: usize = 4 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Values may have quotes, escapes and variables.
    Compose,
    /// The format of `docker run --env-file`: everything after the first `=` is the value.
    Raw,
}

/// An error in an env file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct DotenvError {
    /// 1-based line number.
    pub line: usize,
    pub kind: DotenvErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DotenvErrorKind {
    #[error("`{name}` is not a variable name")]
    Name { name: String },
    #[error("variable '{name}' contains whitespaces")]
    Whitespace { name: String },
    #[error("the quote is not closed")]
    Unterminated,
    #[error("unexpected `{text}` after the closing quote")]
    AfterQuote { text: String },
    #[error("the values exceed {MAX_TOTAL_VALUE_BYTES} bytes in total")]
    TooLong,
    #[error(transparent)]
    Template(#[from] TemplateError),
}

/// The variables of an env file. A name without a value maps to `None`: its value comes from the
/// environment.
pub type Variables = IndexMap<String, Option<String>>;

/// Parses an env file.
///
/// `lookup` returns the variables that values may refer to, in addition to earlier variables in the
/// same file.
///
/// # Errors
///
/// Returns the error for the first invalid line.
pub fn parse(
    text: &str,
    format: Format,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<Variables, DotenvError> {
    parse_after(&|_| None, text, format, lookup)
}

/// Parses an env file that follows others. A value refers to a variable of the `earlier_files` only
/// if neither `lookup` nor the file itself has it.
///
/// # Errors
///
/// Returns the error for the first invalid line.
pub fn parse_after(
    earlier_files: &dyn Fn(&str) -> Option<String>,
    text: &str,
    format: Format,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<Variables, DotenvError> {
    let mut values = Variables::new();
    let mut rest = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut line = 1;
    let mut total_bytes = 0;
    while !rest.is_empty() {
        let first_line = line;
        let fail = |kind| DotenvError {
            line: first_line,
            kind,
        };
        let (current, _) = rest.split_once('\n').unwrap_or((rest, ""));
        let content = current.strip_suffix('\r').unwrap_or(current);
        let used = match entry(content, format) {
            None => current.len(),
            Some((name, None)) => {
                check_name(name, format).map_err(fail)?;
                values.insert(name.to_owned(), None);
                current.len()
            }
            Some((name, Some(start))) => {
                check_name(name, format).map_err(fail)?;
                let find = |name: &str| {
                    let own = || values.get(name).cloned().flatten();
                    lookup(name).or_else(own).or_else(|| earlier_files(name))
                };
                let (value, length) = match format {
                    Format::Raw => (content[start..].to_owned(), current.len() - start),
                    Format::Compose => value(&rest[start..], &find).map_err(fail)?,
                };
                total_bytes += value.len();
                if total_bytes > MAX_TOTAL_VALUE_BYTES {
                    return Err(fail(DotenvErrorKind::TooLong));
                }
                values.insert(name.to_owned(), Some(value));
                start + length
            }
        };
        line += rest[..used].matches('\n').count() + 1;
        rest = rest[used..].strip_prefix('\n').unwrap_or(&rest[used..]);
    }
    Ok(values)
}

/// Returns the variable name on a line and the start of its value, or `None` for blank lines and
/// comments.
fn entry(line: &str, format: Format) -> Option<(&str, Option<usize>)> {
    let text = line.trim_start();
    if text.trim_end().is_empty() || text.starts_with('#') {
        return None;
    }
    if format == Format::Raw {
        let (name, value) = variable::split(text);
        return Some((name, value.map(|value| line.len() - value.len())));
    }
    let text = match text.strip_prefix("export") {
        Some(rest) if rest.starts_with([' ', '\t']) => rest.trim_start(),
        _ => text,
    };
    let offset = line.len() - text.len();
    match text.find(['=', ':']) {
        Some(at) => Some((text[..at].trim_end(), Some(offset + at + 1))),
        None => {
            let name = text.split(" #").next().unwrap_or(text);
            Some((name.trim_end(), None))
        }
    }
}

fn check_name(name: &str, format: Format) -> Result<(), DotenvErrorKind> {
    if format == Format::Raw && name.contains([' ', '\t']) {
        return Err(DotenvErrorKind::Whitespace {
            name: name.to_owned(),
        });
    }
    let is_allowed = |c: char| {
        format == Format::Raw || c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']')
    };
    if !name.is_empty() && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(DotenvErrorKind::Name {
        name: name.to_owned(),
    })
}

/// Parses a value; returns it with its length in the text, without the newline.
fn value(
    text: &str,
    find: &dyn Fn(&str) -> Option<String>,
) -> Result<(String, usize), DotenvErrorKind> {
    let substitute = |text: &str| Template::parse(text)?.substitute(find, &mut Vec::new());
    let blank = text.len() - text.trim_start_matches([' ', '\t']).len();
    let body = &text[blank..];
    match body.chars().next() {
        Some('\'') => {
            let (content, length) = quoted(&body[1..], '\'')?;
            let used = blank + 1 + length;
            Ok((
                content.replace("\\'", "'"),
                used + rest_of_line(&text[used..])?,
            ))
        }
        Some('"') => {
            let (content, length) = quoted(&body[1..], '"')?;
            let used = blank + 1 + length;
            Ok((
                substitute(&unescape(content))?,
                used + rest_of_line(&text[used..])?,
            ))
        }
        _ => {
            let line = text.split('\n').next().unwrap_or(text);
            Ok((
                substitute(without_comment(line.trim_start()).trim_end())?,
                line.len(),
            ))
        }
    }
}

/// Returns the text before the closing quote, and its length including the quote.
fn quoted(text: &str, quote: char) -> Result<(&str, usize), DotenvErrorKind> {
    let mut escaped = false;
    for (at, char) in text.char_indices() {
        if char == quote && !escaped {
            return Ok((&text[..at], at + 1));
        }
        escaped = char == '\\' && !escaped;
    }
    Err(DotenvErrorKind::Unterminated)
}

/// Checks that only a comment follows a quoted value; returns the length up to the end of the line.
fn rest_of_line(text: &str) -> Result<usize, DotenvErrorKind> {
    let line = text.split('\n').next().unwrap_or(text);
    let rest = line.trim();
    if rest.is_empty() || rest.starts_with('#') {
        return Ok(line.len());
    }
    Err(DotenvErrorKind::AfterQuote {
        text: rest.to_owned(),
    })
}

/// Strips the comment from an unquoted value. A comment must follow a space, after the value has
/// begun: `COLOR=#f00` has no comment.
fn without_comment(value: &str) -> &str {
    value.split_once(" #").map_or(value, |(value, _)| value)
}

/// Resolves the escapes in a double-quoted value. `\$` becomes `$$`, the template escape for a
/// dollar sign.
fn unescape(text: &str) -> String {
    let mut result = String::new();
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        if char != '\\' {
            result.push(char);
            continue;
        }
        match chars.next() {
            Some('n') => result.push('\n'),
            Some('r') => result.push('\r'),
            Some('t') => result.push('\t'),
            Some('a') => result.push('\u{7}'),
            Some('b') => result.push('\u{8}'),
            Some('f') => result.push('\u{c}'),
            Some('v') => result.push('\u{b}'),
            Some('$') => result.push_str("$$"),
            Some(quoted @ ('\\' | '"')) => result.push(quoted),
            Some('0') => {
                let mut code = 0;
                for _ in 0..3 {
                    let Some(digit) = chars.peek().and_then(|c| c.to_digit(8)) else {
                        break;
                    };
                    code = code * 8 + digit;
                    chars.next();
                }
                result.extend(char::from_u32(code));
            }
            Some(other) => result.extend(['\\', other]),
            None => result.push('\\'),
        }
    }
    result
}
