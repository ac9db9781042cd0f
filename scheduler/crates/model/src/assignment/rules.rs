//! The rules of a route as a node gets them.
//!
//! Programs ignore fields that they do not know, but a program that ignored a rule would open a
//! protected route. Such a program responds with 503 instead:
//!
//! | the program | why the route stays closed |
//! |---|---|
//! | knows no rules at all | in messages, the containers of a route with rules are in a field that it does not read |
//! | lacks one rule | [`AssignedRules::required`] has a name that its [`RouteRules`] lack |

use std::net::SocketAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::AssignedRoute;
use crate::cluster::Secret;
use crate::route_rules::RouteRules;

/// A route's rules, with what they need from the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignedRules {
    pub rules: RouteRules,
    /// The names of the rules, according to the manager.
    pub required: Vec<String>,
    /// The content of the `basic_auth` secret; `None` if it is missing or invalid.
    pub users: Option<Secret>,
    /// Keeps clients from working out which address a sticky cookie stands for.
    pub cookie_key: Secret,
}

impl AssignedRules {
    pub fn new(rules: RouteRules) -> Self {
        Self {
            required: rules.names(),
            rules,
            ..Self::default()
        }
    }

    /// Returns a rule that this program does not know.
    pub fn unknown_rule(&self) -> Option<&String> {
        let known = self.rules.names();
        self.required.iter().find(|name| !known.contains(name))
    }
}

#[derive(Serialize, Deserialize)]
struct Message {
    #[serde(flatten)]
    route: AssignedRoute,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    backends_behind_rules: Vec<SocketAddr>,
}

pub(super) fn serialize<S: Serializer>(routes: &[AssignedRoute], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(routes.iter().cloned().map(|mut route| {
        let backends_behind_rules = match route.rules {
            Some(_) => std::mem::take(&mut route.backends),
            None => Vec::new(),
        };
        Message {
            route,
            backends_behind_rules,
        }
    }))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<AssignedRoute>, D::Error> {
    let restore = |message: Message| {
        let mut route = message.route;
        route.backends.extend(message.backends_behind_rules);
        route
    };
    let messages = Vec::<Message>::deserialize(from)?;
    Ok(messages.into_iter().map(restore).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::assignment::HttpIngress;

    fn read(rules: Value) -> HttpIngress {
        let route = json!({
            "host": "a.test", "path": "/", "service": "web", "https": "never",
            "backends": ["10.0.0.1:80"], "rules": rules,
        });
        serde_json::from_value(json!({"routes": [route]})).unwrap()
    }

    #[test]
    fn a_program_without_rules_finds_no_containers_behind_them() {
        let known = |http: &HttpIngress| {
            let message = serde_json::to_value(http).unwrap();
            let again: HttpIngress = serde_json::from_value(message.clone()).unwrap();
            assert_eq!(again, *http);
            message["routes"][0]["backends"].clone()
        };
        assert_eq!(known(&read(Value::Null)), json!(["10.0.0.1:80"]));
        let protected = read(json!({"rules": {"basic_auth": "users"}}));
        assert_eq!(known(&protected), json!([]));
    }

    #[test]
    fn a_rule_of_a_later_release_is_noticed() {
        let rules = json!({"compress": true, "captcha": true});
        let http = read(json!({"rules": rules, "required": ["compress", "captcha"]}));
        let rules = http.routes[0].rules.as_ref().unwrap();
        assert_eq!(rules.unknown_rule().unwrap(), "captcha");
    }
}
