//! The patterns in `${v#p}`, `${v%p}` and `${v/p/r}`: `*` and `?`, which a backslash makes literal.
//! Character classes (`[a-z]`) are not supported.

use crate::budget::{Budget, Exhausted};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Any,
    One,
    Letter(char),
}

fn parse(pattern: &str) -> Vec<Token> {
    let mut letters = pattern.chars();
    let mut tokens = Vec::new();
    while let Some(letter) = letters.next() {
        tokens.push(match letter {
            '*' => Token::Any,
            '?' => Token::One,
            '\\' => Token::Letter(letters.next().unwrap_or('\\')),
            other => Token::Letter(other),
        });
    }
    tokens
}

/// Returns the lengths of the shortest and the longest match at the start of a string.
fn match_lengths<'t>(
    tokens: &[Token],
    text: impl Iterator<Item = &'t char>,
    budget: &Budget,
) -> Result<Option<(usize, usize)>, Exhausted> {
    let mut found = None;
    // The tokens that may come next.
    let mut states = vec![false; tokens.len() + 1];
    reach(&mut states, tokens, 0);
    let mut note = |states: &[bool], length: usize| {
        if states.last() == Some(&true) {
            let shortest = found.map_or(length, |(shortest, _)| shortest);
            found = Some((shortest, length));
        }
    };
    note(&states, 0);
    for (at, letter) in text.enumerate() {
        budget.spend(states.len())?;
        let mut next = vec![false; tokens.len() + 1];
        for (state, token) in tokens
            .iter()
            .enumerate()
            .filter(|(state, _)| states[*state])
        {
            match token {
                Token::Any => reach(&mut next, tokens, state),
                Token::One => reach(&mut next, tokens, state + 1),
                Token::Letter(wanted) if wanted == letter => reach(&mut next, tokens, state + 1),
                Token::Letter(_) => {}
            }
        }
        if !next.contains(&true) {
            break;
        }
        note(&next, at + 1);
        states = next;
    }
    Ok(found)
}

/// Adds a state, and the states reachable from it without consuming a character.
fn reach(states: &mut [bool], tokens: &[Token], mut state: usize) {
    while !std::mem::replace(&mut states[state], true) && tokens.get(state) == Some(&Token::Any) {
        state += 1;
    }
}

/// Removes the shortest or longest match at the start or the end.
pub(super) fn trim(
    value: &str,
    pattern: &str,
    at_start: bool,
    longest: bool,
    budget: &Budget,
) -> Result<String, Exhausted> {
    let mut tokens = parse(pattern);
    let letters: Vec<char> = value.chars().collect();
    let lengths = if at_start {
        match_lengths(&tokens, letters.iter(), budget)?
    } else {
        tokens.reverse();
        match_lengths(&tokens, letters.iter().rev(), budget)?
    };
    let Some((least, most)) = lengths else {
        return Ok(value.to_owned());
    };
    let length = if longest { most } else { least };
    let kept = if at_start {
        &letters[length..]
    } else {
        &letters[..letters.len() - length]
    };
    Ok(kept.iter().collect())
}

/// Replaces the first match or all matches, greedily.
pub(super) fn replace(
    value: &str,
    pattern: &str,
    replacement: &str,
    all: bool,
    budget: &Budget,
) -> Result<String, Exhausted> {
    let tokens = parse(pattern);
    let letters: Vec<char> = value.chars().collect();
    let mut out = String::new();
    let mut at = 0;
    while at < letters.len() {
        match match_lengths(&tokens, letters[at..].iter(), budget)? {
            Some((_, longest)) if longest > 0 => {
                budget.spend(replacement.len())?;
                out.push_str(replacement);
                at += longest;
                if !all {
                    break;
                }
            }
            _ => {
                out.push(letters[at]);
                at += 1;
            }
        }
    }
    out.extend(&letters[at..]);
    Ok(out)
}
