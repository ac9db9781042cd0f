//! Reads the users of a route: one `NAME:HASH` on each line, as `htpasswd -B` writes them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use thiserror::Error;

/// The costs that htpasswd(1) accepts. Each step doubles the time of a check.
const COSTS: RangeInclusive<u8> = 4..=17;

/// Why a file cannot be used. The messages never quote the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HtpasswdError {
    #[error("it is not text")]
    NotText,
    #[error("it has no users")]
    Empty,
    #[error("line {0} is not a user with a bcrypt hash")]
    Line(usize),
    #[error("line {0} repeats a user")]
    Duplicate(usize),
}

/// Returns the bcrypt hash of each user.
///
/// # Errors
///
/// Returns [`HtpasswdError`] for a file without users, and for the first line that cannot be used.
pub fn parse(content: &[u8]) -> Result<BTreeMap<&str, &str>, HtpasswdError> {
    let text = std::str::from_utf8(content).map_err(|_| HtpasswdError::NotText)?;
    let mut users = BTreeMap::new();
    for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let entry = line.split_once(':');
        let (user, hash) = entry
            .filter(|(user, hash)| is_user(user) && is_bcrypt(hash))
            .ok_or(HtpasswdError::Line(number))?;
        if users.insert(user, hash).is_some() {
            return Err(HtpasswdError::Duplicate(number));
        }
    }
    if users.is_empty() {
        return Err(HtpasswdError::Empty);
    }
    Ok(users)
}

fn is_user(name: &str) -> bool {
    !name.is_empty() && !name.contains(char::is_control)
}

fn is_bcrypt(hash: &str) -> bool {
    let parts: Vec<&str> = hash.split('$').collect();
    let ["", "2a" | "2b" | "2y", cost, digest] = parts[..] else {
        return false;
    };
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'/');
    cost.len() == 2
        && cost.parse::<u8>().is_ok_and(|cost| COSTS.contains(&cost))
        && digest.len() == 53
        && digest.bytes().all(is_base64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_a_user_with_a_bcrypt_hash() {
        let count = |text: &str| {
            let text = text.replace('H', &"a".repeat(53));
            parse(text.as_bytes()).map(|users| users.len())
        };
        assert_eq!(count("# staff\nann:$2y$05$H\r\n\nbob:$2b$12$H"), Ok(2));
        assert_eq!(count("# nobody"), Err(HtpasswdError::Empty));
        assert_eq!(count("\nann:secret"), Err(HtpasswdError::Line(2)));
        assert_eq!(count("ann:$apr1$05$H"), Err(HtpasswdError::Line(1)));
        assert_eq!(count("ann:$2y$31$H"), Err(HtpasswdError::Line(1)));
        let twice = "ann:$2y$05$H\nann:$2y$05$H";
        assert_eq!(count(twice), Err(HtpasswdError::Duplicate(2)));
    }
}
