//! Query parameters, parsed as leniently as Docker does.

use http::Uri;
use url::form_urlencoded;

use super::error::EngineError;

/// Parameters in the order of the query; names may repeat.
#[derive(Clone, Debug, Default)]
pub struct Params(Vec<(String, String)>);

impl Params {
    pub fn of(uri: &Uri) -> Self {
        let query = uri.query().unwrap_or_default();
        let pairs = form_urlencoded::parse(query.as_bytes()).into_owned();
        Self(pairs.collect())
    }

    /// Returns the first value with this name. An empty value counts as absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.as_str())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    /// Parses a boolean as Docker does: false if absent, empty, `0`, `no`, `false` or `none`.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| {
            !matches!(
                value.trim().to_ascii_lowercase().as_str(),
                "" | "0" | "no" | "false" | "none"
            )
        })
    }

    /// Parses a boolean that defaults to true.
    pub(crate) fn flag_or_true(&self, name: &str) -> bool {
        self.get(name).is_none() || self.flag(name)
    }

    /// Parses an integer.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] with Docker's message for any other value.
    pub fn number(&self, name: &str) -> Result<Option<i64>, EngineError> {
        self.get(name)
            .map(|value| {
                value.parse().map_err(|_| {
                    EngineError::BadRequest(format!(
                        "strconv.Atoi: parsing \"{value}\": invalid syntax"
                    ))
                })
            })
            .transpose()
    }
}

#[cfg(test)]
mod tests;
