//! Expands variables and quotes the way Dockerfile instructions do.
//!
//! Source: Dockerfile reference, "Environment replacement"; BuildKit's behavior where the reference
//! is silent.

mod pattern;

use std::collections::BTreeSet;
use std::ops::Range;

use crate::budget::Budget;

/// Limit on `${…}` inside `${…}`, since each level uses stack space.
const MAX_NESTING: usize = 50;

/// How quotes are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quotes {
    /// Quotes group and escape, and are removed.
    Removed,
    /// Quotes are literal text, as in the body of a heredoc.
    Kept,
    /// Quotes group and escape, and are kept, for displaying a command. Variables without a value
    /// are kept as well.
    Shown,
}

/// How the escape character is handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Escapes {
    /// The character escapes the next one, and is removed.
    Removed,
    /// The character is kept, because a pattern interprets it itself.
    Kept,
}

/// The variables visible to an expansion, and the ones that it looked up but did not find.
pub(super) struct Variables<'a> {
    pub(super) escape: char,
    pub(super) lookup: &'a dyn Fn(&str) -> Option<String>,
    budget: &'a Budget,
    pub(super) unset: BTreeSet<String>,
}

impl<'a> Variables<'a> {
    pub(super) fn new(
        escape: char,
        lookup: &'a dyn Fn(&str) -> Option<String>,
        budget: &'a Budget,
    ) -> Self {
        Self {
            escape,
            lookup,
            budget,
            unset: BTreeSet::new(),
        }
    }

    /// # Errors
    ///
    /// A message for an unclosed quote or brace, an unknown modifier, a required variable without a value, or an
    /// exhausted budget.
    pub(super) fn expand(&mut self, text: &str, quotes: Quotes) -> Result<String, String> {
        let mut scanner = Scanner {
            rest: text,
            quotes,
            nesting: 0,
            variables: self,
        };
        scanner.text(None, Escapes::Removed)
    }
}

struct Scanner<'t, 'v, 'a> {
    rest: &'t str,
    quotes: Quotes,
    nesting: usize,
    variables: &'v mut Variables<'a>,
}

impl Scanner<'_, '_, '_> {
    fn next(&mut self) -> Option<char> {
        let letter = self.rest.chars().next()?;
        self.rest = &self.rest[letter.len_utf8()..];
        Some(letter)
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Expands up to the end of the input, or up to and including the `until` character.
    fn text(&mut self, until: Option<char>, escapes: Escapes) -> Result<String, String> {
        let mut out = String::new();
        loop {
            let Some(letter) = self.next() else {
                return match until {
                    Some('}') => Err("syntax error: missing '}'".into()),
                    Some(end) => Err(format!("syntax error: missing '{end}' in ${{}}")),
                    None => Ok(out),
                };
            };
            match letter {
                _ if Some(letter) == until => return Ok(out),
                '\'' | '"' if self.quotes != Quotes::Kept => {
                    let shown = (self.quotes == Quotes::Shown).then_some(letter);
                    out.extend(shown);
                    if letter == '"' {
                        self.double_quoted(&mut out, escapes)?;
                    } else {
                        self.single_quoted(&mut out)?;
                    }
                    out.extend(shown);
                }
                '$' => out.push_str(&self.variable()?),
                _ if letter == self.variables.escape => {
                    out.extend((escapes == Escapes::Kept).then_some(letter));
                    out.extend(self.next());
                }
                _ => out.push(letter),
            }
        }
    }

    fn single_quoted(&mut self, out: &mut String) -> Result<(), String> {
        let Some((inside, rest)) = self.rest.split_once('\'') else {
            return Err(
                "unexpected end of statement while looking for matching single-quote".into(),
            );
        };
        out.push_str(inside);
        self.rest = rest;
        Ok(())
    }

    fn double_quoted(&mut self, out: &mut String, escapes: Escapes) -> Result<(), String> {
        loop {
            let Some(letter) = self.next() else {
                return Err(
                    "unexpected end of statement while looking for matching double-quote".into(),
                );
            };
            match letter {
                '"' => return Ok(()),
                '$' => out.push_str(&self.variable()?),
                _ if letter == self.variables.escape => {
                    out.extend((escapes == Escapes::Kept).then_some(letter));
                    match self.peek() {
                        Some(next) if next == '"' || next == '$' || next == letter => {
                            out.extend(self.next());
                        }
                        // Other characters keep their backslash.
                        _ => out.push(letter),
                    }
                }
                _ => out.push(letter),
            }
        }
    }

    /// Expands the variable after a `$`.
    fn variable(&mut self) -> Result<String, String> {
        let written = self.rest;
        let name = name_at(written.strip_prefix('{').unwrap_or(written));
        if self.nesting == MAX_NESTING {
            return Err(format!("more than {MAX_NESTING} substitutions are nested"));
        }
        self.nesting += 1;
        let value = self.substitution();
        self.nesting -= 1;
        let is_kept = self.quotes == Quotes::Shown && !name.is_empty();
        if is_kept && (self.variables.lookup)(name).is_none() {
            return Ok(format!("${}", &written[..written.len() - self.rest.len()]));
        }
        value
    }

    fn substitution(&mut self) -> Result<String, String> {
        if self.peek() != Some('{') {
            let name = self.name();
            return Ok(if name.is_empty() {
                "$".to_owned()
            } else {
                self.value(&name)?
            });
        }
        self.next();
        let name = self.name();
        if name.is_empty() {
            return Err("syntax error: bad substitution".into());
        }
        let modifier = self.next();
        match modifier {
            Some('}') => Ok(self.value(&name)?),
            Some(':') => match self.next() {
                Some(operator @ ('-' | '+' | '?')) => {
                    self.conditional(&name, operator, Empty::IsUnset)
                }
                Some(other) => Err(unsupported(&format!(":{other}"))),
                None => Err("syntax error: missing '}'".into()),
            },
            Some(operator @ ('-' | '+' | '?')) => self.conditional(&name, operator, Empty::IsSet),
            Some(side @ ('#' | '%')) => {
                let greedy = self.peek() == Some(side);
                if greedy {
                    self.next();
                }
                let pattern = self.text(Some('}'), Escapes::Kept)?;
                let value = self.value(&name)?;
                let budget = self.variables.budget;
                Ok(pattern::trim(
                    &value,
                    &pattern,
                    side == '#',
                    greedy,
                    budget,
                )?)
            }
            Some('/') => {
                let all = self.peek() == Some('/');
                if all {
                    self.next();
                }
                let pattern = self.text(Some('/'), Escapes::Kept)?;
                let replacement = self.text(Some('}'), Escapes::Kept)?;
                let value = self.value(&name)?;
                let budget = self.variables.budget;
                Ok(pattern::replace(
                    &value,
                    &pattern,
                    &replacement,
                    all,
                    budget,
                )?)
            }
            Some(other) => Err(unsupported(&other.to_string())),
            None => Err("syntax error: missing '}'".into()),
        }
    }

    fn conditional(&mut self, name: &str, operator: char, empty: Empty) -> Result<String, String> {
        // The variable may be unset: that is the purpose of the operator.
        let value = self.look_up(name)?;
        let word = self.text(Some('}'), Escapes::Removed)?;
        let set = value.filter(|value| empty == Empty::IsSet || !value.is_empty());
        match (operator, set) {
            ('-', set) => Ok(set.unwrap_or(word)),
            ('+', set) => Ok(set.map(|_| word).unwrap_or_default()),
            (_, Some(value)) => Ok(value),
            (_, None) if word.is_empty() => Err(match empty {
                Empty::IsSet => format!("{name}: is not allowed to be unset"),
                Empty::IsUnset => format!("{name}: is not allowed to be empty"),
            }),
            (_, None) => Err(format!("{name}: {word}")),
        }
    }

    fn name(&mut self) -> String {
        let name = name_at(self.rest);
        self.rest = &self.rest[name.len()..];
        name.to_owned()
    }

    /// Returns the value of a variable. One that is unset is noted, and counts as empty.
    fn value(&mut self, name: &str) -> Result<String, String> {
        let value = self.look_up(name)?;
        if value.is_none() {
            self.variables.unset.insert(name.to_owned());
        }
        Ok(value.unwrap_or_default())
    }

    fn look_up(&self, name: &str) -> Result<Option<String>, String> {
        let value = (self.variables.lookup)(name);
        let bytes = value.as_ref().map_or(0, String::len);
        self.variables.budget.spend(bytes)?;
        Ok(value)
    }
}

/// Returns the name at the start of a string: either letters, digits and `_`, or digits only, or
/// one of the shell's special parameters.
fn name_at(text: &str) -> &str {
    let end = match text.chars().next() {
        Some(letter) if letter.is_ascii_digit() => {
            text.find(|letter: char| !letter.is_ascii_digit())
        }
        Some(letter) if "@*#?-$!".contains(letter) => Some(1),
        _ => text.find(|letter: char| !letter.is_alphanumeric() && letter != '_'),
    };
    &text[..end.unwrap_or(text.len())]
}

/// How an operator treats an empty value, without and with `:`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Empty {
    IsSet,
    IsUnset,
}

fn unsupported(modifier: &str) -> String {
    format!("unsupported modifier ({modifier}) in substitution")
}

/// Splits a string into words. Quoted or escaped whitespace does not separate words.
pub(super) fn split(text: &str, escape: char) -> Vec<Range<usize>> {
    let mut words = Vec::new();
    let mut start = None;
    let mut quote = None;
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match quote {
            None if letter.is_whitespace() => {
                words.extend(start.take().map(|start| start..at));
                continue;
            }
            None if letter == '"' || letter == '\'' => quote = Some(letter),
            Some(open) if open == letter => quote = None,
            _ => {}
        }
        start.get_or_insert(at);
        if letter == escape && quote != Some('\'') {
            letters.next();
        }
    }
    words.extend(start.map(|start| start..text.len()));
    words
}

/// Removes the quotes from a word, without expanding variables.
pub(super) fn unquote(word: &str, escape: char) -> String {
    let keep = |name: &str| Some(format!("${name}"));
    Variables::new(escape, &keep, &Budget::default())
        .expand(word, Quotes::Removed)
        .unwrap_or_else(|_| word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let lookup = |name: &str| match name {
            "v" => Some("value".to_owned()),
            "e" => Some(String::new()),
            "p" => Some("/a/b/c.tar.gz".to_owned()),
            "s" => Some("a**".to_owned()),
            _ => None,
        };
        let shown = Variables::new('\\', &lookup, &Budget::default()).expand(text, Quotes::Removed);
        assert_eq!(
            shown.unwrap_or_else(|error| format!("error: {error}")),
            expected,
            "{text}"
        );
    }

    #[test]
    fn expands_like_buildkit() {
        for (text, expected) in [
            ("$v ${v}s $vs", "value values "),
            ("'$v' \"$v\" \\$v", "$v value $v"),
            ("\"a\\tb\" a\\tb \"\\\"\\$v\"", "a\\tb atb \"$v"),
            ("${x:-w} ${x-w} ${e:-w} ${e-w}.", "w w w ."),
            ("${v:+w}${x:+w}${e+w}${e:+u}", "ww"),
            ("${x:-${v}}${x:-\"a}b\"}", "valuea}b"),
            (
                "${p#*/} ${p##*/} ${p%.*} ${p%%.*}",
                "a/b/c.tar.gz c.tar.gz /a/b/c.tar /a/b/c",
            ),
            (
                "${p/a/X} ${p//[a]/X} ${p//a/X} ${p//?.t/-}",
                "/X/b/c.tar.gz /a/b/c.tar.gz /X/b/c.tXr.gz /a/b/-ar.gz",
            ),
            ("$$ $1 $ $.", "  $ $."),
            ("${x:?m}", "error: x: m"),
            ("${x?}", "error: x: is not allowed to be unset"),
            ("${v,}", "error: unsupported modifier (,) in substitution"),
            (
                "${v:0:2}",
                "error: unsupported modifier (:0) in substitution",
            ),
            ("${v/a", "error: syntax error: missing '/' in ${}"),
            ("${}", "error: syntax error: bad substitution"),
            (
                "${s%\\*}|${s#\\*}|${p//\\//-}|${p%\"/c\"*}",
                "a*|a**|-a-b-c.tar.gz|/a/b",
            ),
            ("${v", "error: syntax error: missing '}'"),
            (
                "'a",
                "error: unexpected end of statement while looking for matching single-quote",
            ),
        ] {
            check(text, expected);
        }
    }

    #[test]
    fn heredocs_keep_quotes_and_lose_backslashes() {
        let lookup = |name: &str| (name == "X").then(|| "x".to_owned());
        let expand = |text: &str| {
            Variables::new('\\', &lookup, &Budget::default())
                .expand(text, Quotes::Kept)
                .unwrap()
        };
        assert_eq!(
            expand("a\\tb \\\\ \\$X '$X' \"$uri\" \\\n"),
            "atb \\ $X 'x' \"\" \n"
        );
    }

    #[test]
    fn commands_are_shown_with_their_quotes_and_unknown_variables() {
        let lookup = |name: &str| (name == "X").then(|| "x".to_owned());
        let text = "[ \"$X\" = '$X' ] && echo ${X:-y} ${Y:-$X} $Y \"$(id)\"";
        let shown = Variables::new('\\', &lookup, &Budget::default()).expand(text, Quotes::Shown);
        assert_eq!(
            shown.unwrap(),
            "[ \"x\" = '$X' ] && echo x ${Y:-$X} $Y \"$(id)\""
        );
    }

    #[test]
    fn quoted_whitespace_does_not_split_words() {
        let split = |text: &'static str| {
            split(text, '\\')
                .into_iter()
                .map(|range| &text[range])
                .collect::<Vec<_>>()
        };
        assert_eq!(
            split(" a=\"b c\" d\\ e  'f g'h"),
            ["a=\"b c\"", "d\\ e", "'f g'h"]
        );
    }
}
