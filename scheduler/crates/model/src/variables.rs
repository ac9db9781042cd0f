//! The variables that the cluster keeps for a stack, so that all of its deployers use the same values.
//!
//! They exist before the stack's first deployment, and outlast `down`. Only clients read them: a deployment has its values in
//! its definition, so a rollback brings them back.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::cluster::Secret;

/// The limit for the names and values of one stack. Each change replicates all of them.
pub const MAX_BYTES: usize = 256 << 10;

/// These would choose the project or the cluster, which must be known before the variables are.
const RESERVED_PREFIXES: [&str; 2] = ["COMPOSE_", "WHARFIE_"];
const PROFILES: &str = "COMPOSE_PROFILES";

/// Shorter values, such as `1` or `true`, would garble the text around them.
const MIN_MASKED_BYTES: usize = 6;
/// What is shown in place of a value.
pub const MASKED: &str = "***";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVariables {
    pub stack: String,
    pub values: BTreeMap<String, Secret>,
    /// The replaced and removed values that deployed definitions still contain, each with its name. They stay hidden.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<(String, Secret)>,
}

/// One change of a stack's variables. `None` removes a variable.
pub type VariableChanges = BTreeMap<String, Option<Secret>>;

/// The error for a variable that cannot be stored. It never quotes a value.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum VariableError {
    #[error("invalid variable name {0:?}: use letters, digits, `_`, `.` and `-`")]
    Name(String),
    #[error("the variable {0} cannot be stored, because it configures the client")]
    Reserved(String),
    #[error("the value of {0} contains a NUL byte")]
    Value(String),
    #[error("stack `{stack}` has no variable {name}")]
    Unknown { stack: String, name: String },
    #[error("the variables of a stack are limited to {} KiB", MAX_BYTES >> 10)]
    TooLarge,
}

impl StackVariables {
    /// Applies all of the changes, or none.
    ///
    /// # Errors
    ///
    /// Returns the first [`VariableError`].
    pub fn changed(&self, changes: &VariableChanges) -> Result<Self, VariableError> {
        let mut changed = self.clone();
        for (name, value) in changes {
            let old = match value {
                Some(value) => {
                    check(name, value.reveal())?;
                    changed.values.insert(name.clone(), value.clone())
                }
                None => Some(changed.values.remove(name).ok_or_else(|| {
                    let (stack, name) = (self.stack.clone(), name.clone());
                    VariableError::Unknown { stack, name }
                })?),
            };
            let old = old.filter(|old| Some(old) != value.as_ref());
            let old = old.map(|old| (name.clone(), old));
            let old = old.filter(|old| !changed.former.contains(old));
            changed.former.extend(old);
        }
        let sizes = (changed.values.iter()).map(|(name, value)| name.len() + value.reveal().len());
        if sizes.sum::<usize>() > MAX_BYTES {
            return Err(VariableError::TooLarge);
        }
        Ok(changed)
    }

    /// Returns the current and the former variables.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        let former = self.former.iter().map(|(name, value)| (name, value));
        (self.values.iter().chain(former)).map(|(name, value)| (name.as_str(), value.reveal()))
    }
}

/// Checks a variable that is to be stored.
///
/// # Errors
///
/// Returns [`VariableError`] if no deployment could use it.
pub fn check(name: &str, value: &str) -> Result<(), VariableError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if name.is_empty() || !name.chars().all(is_allowed) {
        return Err(VariableError::Name(name.to_owned()));
    }
    if name != PROFILES && RESERVED_PREFIXES.iter().any(|it| name.starts_with(it)) {
        return Err(VariableError::Reserved(name.to_owned()));
    }
    if value.contains('\0') {
        return Err(VariableError::Value(name.to_owned()));
    }
    Ok(())
}

/// Hides the values of stored variables in text that others may read.
#[derive(Clone, Default)]
pub struct Mask {
    names: BTreeSet<String>,
    /// The longest first, since one may contain another.
    values: Vec<String>,
}

impl Mask {
    /// Creates a mask from names and values. Each line of a value is hidden on its own, because output comes in lines.
    pub fn new<'a>(variables: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let (names, values): (BTreeSet<&str>, Vec<&str>) = variables.into_iter().unzip();
        let lines = values.iter().flat_map(|value| value.lines());
        let lines = BTreeSet::from_iter(lines.filter(|it| it.len() >= MIN_MASKED_BYTES));
        let mut values = Vec::from_iter(lines.into_iter().map(str::to_owned));
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        let names = names.into_iter().map(str::to_owned).collect();
        Self { names, values }
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns whether a variable is stored under this name, in which case its value is hidden whatever its length.
    pub fn has_name(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Replaces each value in a text by what `replacement` returns for it.
    pub fn replace(&self, text: &str, mut replacement: impl FnMut(&str) -> String) -> String {
        let mut text = text.to_owned();
        for value in &self.values {
            if text.contains(value) {
                text = text.replace(value, &replacement(value));
            }
        }
        text
    }

    /// Replaces each value in a text by [`MASKED`].
    pub fn apply(&self, text: &str) -> String {
        self.replace(text, |_| MASKED.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `A=1` sets a variable, and `A` removes it.
    fn change(known: &StackVariables, text: &str) -> Result<StackVariables, VariableError> {
        let change = |word: &str| match word.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(Secret::new(value))),
            None => (word.to_owned(), None),
        };
        known.changed(&text.split(' ').map(change).collect())
    }

    #[test]
    fn replaced_and_removed_values_stay_hidden() {
        let first = change(&StackVariables::default(), "A=first1 B=second C=1").unwrap();
        let second = change(&first, "A=first12 B C=1").unwrap();
        assert_eq!(Vec::from_iter(second.values.keys()), ["A", "C"]);
        let mask = Mask::new(second.all());
        assert_eq!(mask.apply("first12, first1 second 1"), "***, *** *** 1");
        assert!(mask.has_name("B") && !mask.has_name("D"));
    }

    #[test]
    fn a_variable_that_no_deployment_could_use_is_refused() {
        let large = format!("A={}", "a".repeat(MAX_BYTES));
        for text in ["=a", "a/b=1", "COMPOSE_FILE=a", "A=\0", "B", &large] {
            assert!(change(&StackVariables::default(), text).is_err());
        }
        assert!(change(&StackVariables::default(), "COMPOSE_PROFILES=a").is_ok());
    }
}
