//! Hides the credentials in the attributes that a plan shows.
//!
//! ```text
//! DB_PASSWORD: abc             DB_PASSWORD: (hidden 1)
//! postgres://app:abc@db   ─►   postgres://app:(hidden 1)@db
//! --requirepass xyz            --requirepass (hidden 2)
//! ```
//!
//! The stack's stored variables are hidden whatever their names. Equal values get the same number, so a plan still shows what has changed.

use std::collections::BTreeMap;

use serde_json::Value;
use wharfie_model::variables::Mask;
use wharfie_syntax::credential::is_credential_name;

/// The values that were hidden so far, with their numbers.
pub(super) struct Credentials<'a> {
    numbers: BTreeMap<String, usize>,
    stored: &'a Mask,
}

impl<'a> Credentials<'a> {
    pub(super) fn new(stored: &'a Mask) -> Self {
        let numbers = BTreeMap::new();
        Self { numbers, stored }
    }

    pub(super) fn hide(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => {
                // One word for each value, since the search below goes by words.
                let stored = self.stored;
                let marked =
                    stored.replace(text, |value| self.replacement(value).replace(' ', "\0"));
                *text = self.in_text(&marked).replace('\0', " ");
            }
            Value::Array(items) => {
                let mut follows_option = false;
                for item in items {
                    let is_option = item.as_str().is_some_and(takes_credential);
                    self.hide_if(std::mem::replace(&mut follows_option, is_option), item);
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.hide_if(
                        is_credential_name(name) || self.stored.has_name(name),
                        field,
                    );
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn hide_if(&mut self, is_credential: bool, value: &mut Value) {
        match value {
            Value::String(text) if is_credential => *text = self.replacement(text),
            _ => self.hide(value),
        }
    }

    /// Looks at each word, since the text may be a command line or a connection string.
    fn in_text(&mut self, text: &str) -> String {
        let (mut shown, mut follows_option) = (String::new(), false);
        for piece in text.split_inclusive(char::is_whitespace) {
            let word = piece.trim_end();
            if word.is_empty() {
                shown += piece;
                continue;
            }
            shown += &if std::mem::replace(&mut follows_option, takes_credential(word)) {
                self.replacement(word)
            } else {
                self.in_word(word)
            };
            shown += piece.get(word.len()..).unwrap_or_default();
        }
        shown
    }

    fn in_word(&mut self, word: &str) -> String {
        let mut start = 0;
        for (at, _) in word.match_indices('=') {
            let before = word.get(start..at).unwrap_or_default();
            let name = before.rsplit(['?', '&', ';', ',', '/']).next();
            start = at + 1;
            if name.is_some_and(is_credential_name) {
                let (name, value) = word.split_at(start);
                return self.in_url(name) + &self.replacement(value);
            }
        }
        self.in_url(word)
    }

    /// Hides the password in `SCHEME://USER:PASSWORD@HOST`, or a token in the place of the user.
    fn in_url(&mut self, word: &str) -> String {
        let parts = word.split_once("://");
        let parts = parts.and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?)));
        let Some((scheme, (login, host))) = parts else {
            return word.to_owned();
        };
        let (user, password) = login.split_at(login.find(':').map_or(0, |at| at + 1));
        format!("{scheme}://{user}{}@{host}", self.replacement(password))
    }

    fn replacement(&mut self, credential: &str) -> String {
        if credential.is_empty() {
            return String::new();
        }
        let next = self.numbers.len() + 1;
        let number = self.numbers.entry(credential.to_owned()).or_insert(next);
        format!("(hidden {number})")
    }
}

fn takes_credential(word: &str) -> bool {
    word.starts_with('-') && !word.contains('=') && is_credential_name(word)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::plan::difference::differences;

    #[test]
    fn a_plan_shows_that_a_credential_changes_but_not_its_value() {
        let spec = |word: &str| {
            let container = json!({
                "environment": {
                    "DB_PASSWORD": word,
                    "DB_PASSWORD_FILE": format!("/{}", word.len()),
                    "DSN": format!("host=db password={word}"),
                    "URL": format!("postgres://app:{word}@db/shop"),
                },
                "command": ["server", "--requirepass", word],
                "entrypoint": ["sh", "-c", format!("run --api-key {word} -v")],
                "labels": {"hook": format!("https://example.com/?a=1&token={word}")},
            });
            serde_json::from_value(json!({"container": container})).unwrap()
        };
        let found = differences(&spec("old"), &spec("newer"), &Default::default()).into_iter();
        let lines = found.map(|it| format!("{}: {}", it.attribute, it.after.unwrap()));
        assert_eq!(
            Vec::from_iter(lines),
            [
                "command: (hidden 2)",
                "entrypoint: run --api-key (hidden 2) -v",
                "environment.DB_PASSWORD: (hidden 2)",
                "environment.DB_PASSWORD_FILE: /5",
                "environment.DSN: host=db password=(hidden 2)",
                "environment.URL: postgres://app:(hidden 2)@db/shop",
                "labels.hook: https://example.com/?a=1&token=(hidden 2)",
            ]
        );
    }
}
