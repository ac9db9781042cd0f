//! Service names. In Docker a service has a single name; in wharfie it has a stack name and a
//! service name within that stack.
//!
//! | in Docker | in wharfie |
//! |---|---|
//! | `shop_web`, with the label `com.docker.stack.namespace=shop` | `web` in the stack `shop` |
//! | `web`, without the label | `web` in the stack [`NO_STACK`] |

use std::collections::BTreeMap;

use wharfie_model::id::NO_STACK;
use wharfie_model::service::{STACK_LABEL, Service, swarm_name};

use crate::error::{EngineError, bad_request};

/// The maximum name length that Docker accepts, the same as for a hostname.
const MAX_NAME_LEN: usize = 63;

/// A service's stack name and service name in wharfie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    pub stack: String,
    pub service: String,
}

impl ServiceName {
    /// Returns the names of an existing service, or `None` for a standalone container.
    pub fn of(service: &Service) -> Option<Self> {
        let stack = service.stack.clone().filter(|_| !service.is_standalone())?;
        let service = service.spec.name.clone();
        Some(Self { stack, service })
    }

    /// Extracts a new service's names from its definition.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] if the name is invalid or does not start with the
    /// stack's name.
    pub fn parse(name: &str, labels: &BTreeMap<String, String>) -> Result<Self, EngineError> {
        check(name)?;
        let Some(stack) = labels.get(STACK_LABEL) else {
            return Ok(Self {
                stack: NO_STACK.to_owned(),
                service: name.to_owned(),
            });
        };
        let own = name.strip_prefix(stack.as_str());
        let own = own.and_then(|rest| rest.strip_prefix('_'));
        match own.filter(|own| !own.is_empty() && !stack.is_empty()) {
            Some(own) => Ok(Self {
                stack: stack.clone(),
                service: own.to_owned(),
            }),
            None => Err(bad_request(format!(
                "the name of service {name} must begin with `{stack}_`, because its label {STACK_LABEL} assigns it to the stack {stack}"
            ))),
        }
    }

    /// Returns the stack name, or `None` if the service belongs to no stack in Docker.
    pub fn namespace(&self) -> Option<&str> {
        (self.stack != NO_STACK).then_some(self.stack.as_str())
    }

    /// Returns the service's name in Docker.
    pub fn full(&self) -> String {
        swarm_name(&self.stack, &self.service)
    }
}

/// Source: swarmkit `manager/controlapi/service.go`, `isValidDNSName`.
fn check(name: &str) -> Result<(), EngineError> {
    let is_alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    let is_valid = is_alphanumeric(bytes.first())
        && is_alphanumeric(bytes.last())
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    if bytes.len() > MAX_NAME_LEN {
        return Err(bad_request(format!(
            "a service name must be {MAX_NAME_LEN} characters or fewer"
        )));
    }
    if is_valid {
        return Ok(());
    }
    Err(bad_request(format!(
        "service name `{name}` is invalid: use letters, digits, - and _, and begin and end with a letter or digit"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the parsed stack and service names, and the resulting name in Docker.
    #[track_caller]
    fn check(name: &str, stack: Option<&str>, expected: &str) {
        let labels = stack.map(|stack| (STACK_LABEL.to_owned(), stack.to_owned()));
        let parsed = ServiceName::parse(name, &labels.into_iter().collect());
        let text = match parsed {
            Ok(parsed) => {
                assert_eq!(parsed.full(), name);
                assert_eq!(parsed.namespace(), stack);
                format!("{} of {}", parsed.service, parsed.stack)
            }
            Err(error) => error.to_string(),
        };
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn a_service_belongs_to_the_stack_that_its_label_names() {
        check("shop_web", Some("shop"), "web of shop");
        check("my_shop_web_api", Some("my_shop"), "web_api of my_shop");
        check("web", None, "web of default");
        check("shop_web", None, "shop_web of default");
        check(
            "web",
            Some("shop"),
            "the name of service web must begin with `shop_`",
        );
        check("shop_", Some("shop"), "service name `shop_` is invalid");
        check("", None, "service name `` is invalid");
        check("a b", None, "service name `a b` is invalid");
    }
}
