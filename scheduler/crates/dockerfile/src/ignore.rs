//! The patterns of `.dockerignore` and `--exclude`, and the wildcards of `COPY`.
//!
//! `*`, `?` and `[a-z]` never match a slash; `**` does. A pattern matches a path and everything
//! below it. The last matching pattern wins, and `!` re-includes files, even below an excluded
//! directory. An exception for a directory that is not excluded has no effect on its files. A
//! malformed pattern is rejected, because otherwise the file that it should exclude would end up in
//! the image.
//!
//! Source: Dockerfile reference, ".dockerignore file"; Go's `path/filepath`, `Match`;
//! moby/patternmatcher.

use std::iter::Peekable;
use std::str::Chars;

use thiserror::Error;

/// A list of patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patterns {
    patterns: Vec<Pattern>,
}

/// A malformed line of a `.dockerignore` file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("line {line}: {mistake}: {pattern}")]
pub struct PatternError {
    line: usize,
    mistake: &'static str,
    pattern: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    negated: bool,
    parts: Vec<Part>,
}

/// A part of a pattern between slashes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    /// `**`: zero or more directories.
    Any,
    Name(String),
}

impl Patterns {
    /// Parses the lines of a `.dockerignore` file.
    ///
    /// # Errors
    ///
    /// [`PatternError`] for the first malformed pattern.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let lines = (1..).zip(lines).filter(|(_, line)| !line.starts_with('#'));
        for (line, pattern) in lines.clone() {
            if let Some(mistake) = mistake(pattern) {
                let pattern = pattern.trim().to_owned();
                return Err(PatternError {
                    line,
                    mistake,
                    pattern,
                });
            }
        }
        Ok(Self::new(lines.map(|(_, pattern)| pattern)))
    }

    /// Creates a list from patterns that [`mistake`] has already validated.
    pub fn new<'a>(lines: impl IntoIterator<Item = &'a str>) -> Self {
        Self {
            patterns: lines.into_iter().filter_map(Pattern::parse).collect(),
        }
    }

    /// Returns the patterns as lines, without comments, `..` and leading slashes.
    pub fn lines(&self) -> Vec<String> {
        let line = |pattern: &Pattern| {
            let parts: Vec<&str> = (pattern.parts.iter())
                .map(|part| match part {
                    Part::Any => "**",
                    Part::Name(name) => name,
                })
                .collect();
            let negation = if pattern.negated { "!" } else { "" };
            format!("{negation}{}", parts.join("/"))
        };
        self.patterns.iter().map(line).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns whether the path is excluded. The path is relative to the root, without a leading
    /// slash.
    pub fn excludes(&self, path: &str) -> bool {
        let parts: Vec<&str> = path.split('/').collect();
        if !self.brings_back() {
            return self.patterns.iter().any(|pattern| pattern.matches(&parts));
        }
        // The patterns that match the parent directory, and therefore everything in it.
        let mut applies = vec![false; self.patterns.len()];
        let mut is_excluded = false;
        for length in 1..=parts.len() {
            is_excluded = false;
            for (pattern, applies) in self.patterns.iter().zip(&mut applies) {
                let has_effect = is_excluded || !pattern.negated;
                *applies =
                    *applies || (has_effect && matches_parts(&pattern.parts, &parts[..length]));
                if *applies {
                    is_excluded = !pattern.negated;
                }
            }
        }
        is_excluded
    }

    /// Returns whether any pattern re-includes files.
    pub(crate) fn brings_back(&self) -> bool {
        self.patterns.iter().any(|pattern| pattern.negated)
    }

    /// Returns whether a file below an excluded directory may be re-included, in which case the
    /// directory must be walked.
    pub fn may_bring_back(&self, directory: &str) -> bool {
        let parts: Vec<&str> = directory.split('/').collect();
        let mut negated = self.patterns.iter().filter(|pattern| pattern.negated);
        negated.any(|pattern| may_match_below(&pattern.parts, &parts))
    }
}

impl Pattern {
    fn parse(line: &str) -> Option<Self> {
        let (negated, path) = without_negation(line);
        let names = cleaned(path);
        let mut parts = Vec::new();
        for (at, name) in names.iter().enumerate() {
            match name.strip_prefix("**") {
                Some("") => parts.push(Part::Any),
                // `**.log` also matches at any depth. Before a wildcard, `**` ends at a slash.
                Some(rest) => {
                    let has_wildcard = |name: &&str| name.contains(['*', '?', '[', ']', '\\']);
                    let is_plain = !names[at + 1..].iter().chain([&rest]).any(has_wildcard);
                    let start = if at == 0 && is_plain { "*" } else { "" };
                    parts.extend([Part::Any, Part::Name(format!("{start}{rest}"))]);
                }
                None => {
                    parts.push(Part::Name(name.replace("**", "*")));
                    let is_last = at + 1 == names.len();
                    parts.extend((name.ends_with("**") && !is_last).then_some(Part::Any));
                }
            }
        }
        (!parts.is_empty()).then_some(Self { negated, parts })
    }

    /// Returns whether the pattern matches the path itself or one of its parent directories.
    fn matches(&self, path: &[&str]) -> bool {
        (1..=path.len()).any(|length| matches_parts(&self.parts, &path[..length]))
    }
}

/// Returns whether the pattern is negated, and the pattern without the `!`.
fn without_negation(line: &str) -> (bool, &str) {
    let line = line.trim();
    match line.strip_prefix('!') {
        Some(path) => (true, path.trim()),
        None => (false, line),
    }
}

/// Returns the error in a pattern, in Docker's wording.
pub fn mistake(pattern: &str) -> Option<&'static str> {
    match without_negation(pattern) {
        (true, "") => Some("illegal exclusion pattern"),
        (_, path) => {
            (!is_well_formed(&cleaned(path).join("/"))).then_some("syntax error in pattern")
        }
    }
}

/// Returns whether every character class is closed and non-empty, and every backslash is followed
/// by a character.
fn is_well_formed(pattern: &str) -> bool {
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        let is_whole = match letter {
            '[' => skip_class(&mut letters).is_some(),
            '\\' => letters.next().is_some(),
            _ => true,
        };
        if !is_whole {
            return false;
        }
    }
    true
}

/// Skips a character class up to its `]`. Returns `None` if it is malformed.
fn skip_class(letters: &mut Peekable<Chars<'_>>) -> Option<()> {
    letters.next_if_eq(&'^');
    loop {
        let low = letter_of_class(letters)?;
        if letters.next_if_eq(&'-').is_some() && letter_of_class(letters)? < low {
            return None;
        }
        if letters.next_if_eq(&']').is_some() {
            return Some(());
        }
    }
}

fn letter_of_class(letters: &mut Peekable<Chars<'_>>) -> Option<char> {
    match letters.next()? {
        '-' | ']' => None,
        '\\' => letters.next(),
        letter => Some(letter),
    }
}

/// Returns the components of a path with `.` and `..` resolved. Components that escape the context
/// are kept, and match nothing.
fn cleaned(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        let is_above = names.last().is_none_or(|last| *last == "..");
        match name {
            "" | "." => {}
            ".." if !is_above => {
                names.pop();
            }
            ".." if path.starts_with('/') => {}
            name => names.push(name),
        }
    }
    names
}

fn matches_parts(pattern: &[Part], path: &[&str]) -> bool {
    match pattern.split_first() {
        None => path.is_empty(),
        // `a/**` matches everything below `a`, but not `a` itself.
        Some((Part::Any, [])) => !path.is_empty(),
        Some((Part::Any, rest)) => {
            (0..=path.len()).any(|skipped| matches_parts(rest, &path[skipped..]))
        }
        Some((Part::Name(name), rest)) => path
            .split_first()
            .is_some_and(|(first, below)| matches_name(name, first) && matches_parts(rest, below)),
    }
}

fn may_match_below(pattern: &[Part], directory: &[&str]) -> bool {
    match (pattern.split_first(), directory.split_first()) {
        (None, _) => false,
        (Some((Part::Any, _)), _) | (Some(_), None) => true,
        (Some((Part::Name(name), rest)), Some((first, below))) => {
            matches_name(name, first) && may_match_below(rest, below)
        }
    }
}

/// Matches a name without slashes against `*`, `?`, `[a-z]`, `[^a]` and `\x`.
pub fn matches_name(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) =
        (pattern.chars().collect(), name.chars().collect());
    let (mut at, mut letter) = (0, 0);
    let mut star: Option<(usize, usize)> = None;
    while letter < name.len() {
        let step = match pattern.get(at) {
            Some('*') => {
                star = Some((at + 1, letter));
                at += 1;
                continue;
            }
            Some('?') => Some(1),
            Some('[') => class(&pattern[at..], name[letter]),
            Some('\\') => (pattern.get(at + 1) == name.get(letter)).then_some(2),
            Some(other) => (*other == name[letter]).then_some(1),
            None => None,
        };
        match (step, star) {
            (Some(step), _) => (at, letter) = (at + step, letter + 1),
            (None, Some((after, taken))) => {
                star = Some((after, taken + 1));
                (at, letter) = (after, taken + 1);
            }
            (None, None) => return false,
        }
    }
    pattern[at..].iter().all(|rest| *rest == '*')
}

/// Returns the length of the character class at the start of a pattern, if it matches the
/// character.
fn class(pattern: &[char], letter: char) -> Option<usize> {
    let mut at = 1;
    let is_negated = pattern.get(at) == Some(&'^');
    at += usize::from(is_negated);
    let mut found = false;
    let start = at;
    loop {
        let low = match pattern.get(at)? {
            ']' if at > start => break,
            '\\' => {
                at += 1;
                *pattern.get(at)?
            }
            other => *other,
        };
        at += 1;
        let mut high = low;
        if pattern.get(at) == Some(&'-') && pattern.get(at + 1).is_some_and(|next| *next != ']') {
            high = *pattern.get(at + 1)?;
            at += 2;
        }
        found |= (low..=high).contains(&letter);
    }
    (found != is_negated).then_some(at + 1)
}

/// Returns whether the path contains a wildcard.
pub fn has_wildcards(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// Escapes wildcards, returning a pattern that matches only this path.
pub fn escape_wildcards(path: &str) -> String {
    let escape = |name: &str| {
        if !has_wildcards(name) {
            return name.to_owned();
        }
        let special = ['*', '?', '[', '\\'];
        let letters = name
            .chars()
            .flat_map(|letter| [special.contains(&letter).then_some('\\'), Some(letter)]);
        letters.flatten().collect()
    };
    Vec::from_iter(path.split('/').map(escape)).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(patterns: &str, left: &str) {
        let all = "a a/x a/y.txt b b/c b/c/c.txt b/d b/d/c.txt b/d/e/c.txt c.txt r.md";
        let patterns = Patterns::parse(patterns).unwrap();
        let kept: Vec<&str> = all
            .split(' ')
            .filter(|path| !patterns.excludes(path))
            .collect();
        assert_eq!(kept.join(" "), left, "{patterns:?}");
    }

    #[test]
    fn the_last_match_wins() {
        check("*\n!b/c", "b/c b/c/c.txt");
        check(
            "**\n!**/*.txt",
            "a/y.txt b/c/c.txt b/d/c.txt b/d/e/c.txt c.txt",
        );
        check("a/**\nb", "a c.txt r.md");
        check("a/*\nb", "a c.txt r.md");
        check(
            "b/*/c.txt",
            "a a/x a/y.txt b b/c b/d b/d/e/c.txt c.txt r.md",
        );
        check("b/**/c.txt", "a a/x a/y.txt b b/c b/d c.txt r.md");
        check("./a/\n/b\nc.txt/../r.md\n#x\n\n", "c.txt");
        check(
            "*.txt",
            "a a/x a/y.txt b b/c b/c/c.txt b/d b/d/c.txt b/d/e/c.txt r.md",
        );
        check("b\n!b/c", "a a/x a/y.txt b/c b/c/c.txt c.txt r.md");
        check("**.txt\n../a\n/../r.md", "a a/x b b/c b/d");
    }

    /// The first case was compared with dockerd 20.10, with BuildKit and with the classic builder.
    #[test]
    fn an_exception_for_a_non_excluded_directory_reincludes_no_files() {
        check("**/*.txt\n!a", "a a/x b b/c b/d r.md");
        check("**/*.txt\n!b/c\n!a/y.txt", "a a/x a/y.txt b b/c b/d r.md");
        check("*\n**/*.txt\n!a", "a a/x a/y.txt");
        // As in `MatchesUsingParentResults` of moby/patternmatcher. dockerd 20.10 keeps `a/x`.
        check("*/*\n!a", "a b c.txt r.md");
    }

    #[test]
    fn malformed_patterns_are_refused_with_their_line() {
        for pattern in [
            "[a-", "[a", "[]", "[^]", "[]a]", "[a-]", "[-a]", "[b-a]", "[a\\", "x\\", "!a/[b",
        ] {
            let error = Patterns::parse(&format!("# [\n\n {pattern} \nb")).unwrap_err();
            let expected = format!("line 3: syntax error in pattern: {pattern}");
            assert_eq!(error.to_string(), expected);
        }
        let error = Patterns::parse("!").unwrap_err();
        assert_eq!(error.to_string(), "line 1: illegal exclusion pattern: !");
        for pattern in ["[a-c]", "[^a]", "[\\]]", "[*[]", "a]", "\\[", "**/[ab-d]*"] {
            assert_eq!(mistake(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn names_match_as_in_go() {
        for (pattern, name, expected) in [
            ("a*c", "abbc", true),
            ("a*c", "abbd", false),
            ("*.t?t", "x.txt", true),
            ("[a-c]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("[]a]", "]", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("[a", "a", false),
            ("*", "", true),
        ] {
            assert_eq!(matches_name(pattern, name), expected, "{pattern} {name}");
        }
    }
}
