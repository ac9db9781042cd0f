//! The `filters` parameter of lists, prunes and events.
//!
//! The docker CLI sends `{"label":{"a=b":true}}`, most libraries send `{"label":["a=b"]}`. All labels
//! must match; for any other key, one of its values must match.

use std::collections::BTreeMap;

use http::StatusCode;
use regex::Regex;
use serde_json::Value;

use super::error::EngineError;
use super::query::Params;

/// The values of each key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl From<BTreeMap<String, Vec<String>>> for Filters {
    fn from(values: BTreeMap<String, Vec<String>>) -> Self {
        Self(values)
    }
}

impl Filters {
    pub(crate) const BOOLEANS: [&str; 4] = ["true", "1", "false", "0"];

    /// Parses the parameter. `known` lists the supported keys.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] if the value is not JSON in either form, or contains an
    /// unknown key.
    pub fn read(params: &Params, known: &[&str]) -> Result<Self, EngineError> {
        let filters = params
            .get("filters")
            .map_or(Ok(Self::default()), Self::parse)?;
        match filters.0.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => Err(invalid_filter(key, known)),
            None => Ok(filters),
        }
    }

    fn parse(text: &str) -> Result<Self, EngineError> {
        let invalid = || EngineError::BadRequest("invalid filter".to_owned());
        let raw: BTreeMap<String, Value> = serde_json::from_str(text).map_err(|_| invalid())?;
        let mut filters = BTreeMap::new();
        for (key, value) in raw {
            let values = match value {
                Value::Null => Vec::new(),
                Value::Array(values) => values
                    .into_iter()
                    .map(|value| value.as_str().map(str::to_owned).ok_or_else(invalid))
                    .collect::<Result<_, _>>()?,
                Value::Object(values) => values
                    .into_iter()
                    .filter(|(_, enabled)| *enabled != Value::Bool(false))
                    .map(|(value, _)| value)
                    .collect(),
                _ => return Err(invalid()),
            };
            filters.insert(key, values);
        }
        Ok(Self(filters))
    }

    pub fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        !self.values(key).is_empty()
    }

    /// Returns whether the key has no values or one of them matches.
    pub fn any(&self, key: &str, matches: impl Fn(&str) -> bool) -> bool {
        !self.has(key) || self.values(key).iter().any(|value| matches(value))
    }

    /// Validates the values of a key that allows only a fixed set.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] for a value that is not in `allowed`.
    pub fn check_values(&self, key: &str, allowed: &[&str]) -> Result<(), EngineError> {
        let mut values = self.values(key).iter();
        match values.find(|value| !allowed.contains(&value.as_str())) {
            Some(value) => Err(invalid_filter(&format!("{key}={value}"), allowed)),
            None => Ok(()),
        }
    }

    /// Like [`Self::check_values`], for any kind of value.
    pub fn check(&self, key: &str, is_valid: impl Fn(&str) -> bool) -> Result<(), EngineError> {
        match self.values(key).iter().find(|value| !is_valid(value)) {
            Some(value) => Err(EngineError::BadRequest(format!(
                "invalid filter '{key}={value}'"
            ))),
            None => Ok(()),
        }
    }

    /// Returns whether every `label` (`key` or `key=value`) matches and no `label!` does.
    pub fn match_labels(&self, labels: &BTreeMap<String, String>) -> bool {
        let matches = |filter: &String| match filter.split_once('=') {
            Some((key, expected)) => labels.get(key).is_some_and(|value| value == expected),
            None => labels.contains_key(filter),
        };
        self.values("label").iter().all(matches) && !self.values("label!").iter().any(matches)
    }

    /// Compiles the values of `name` as regular expressions.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] for an invalid regular expression.
    pub fn names(&self) -> Result<NamePatterns, EngineError> {
        let patterns = self.values("name");
        // Real patterns are far below a megabyte when compiled. Many patterns have to share the memory.
        let limit = (16 << 20) / patterns.len().max(16);
        patterns
            .iter()
            .map(|pattern| {
                regex::RegexBuilder::new(pattern)
                    .size_limit(limit)
                    .dfa_size_limit(limit)
                    .build()
                    .map_err(|_| {
                        EngineError::BadRequest(format!("invalid filter 'name={pattern}'"))
                    })
            })
            .collect::<Result<_, _>>()
            .map(NamePatterns)
    }
}

/// Name patterns. A name matches if it contains a match for any pattern, or if there are no
/// patterns.
pub struct NamePatterns(Vec<Regex>);

impl NamePatterns {
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|pattern| pattern.is_match(name))
    }
}

/// Returns Docker's error for a filter. wharfie's own client also gets the choices.
fn invalid_filter(filter: &str, choices: &[&str]) -> EngineError {
    EngineError::Hinted {
        status: StatusCode::BAD_REQUEST,
        message: format!("invalid filter '{filter}'"),
        hint: (!choices.is_empty()).then(|| format!("Use one of: {}.", choices.join(", "))),
    }
}

#[cfg(test)]
mod tests;
