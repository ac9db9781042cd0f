//! Gives each node a name that is unique in its cluster, and safe to pass to a command.
//!
//! A node proposes its hostname when it joins. From then on, only an administrator can change the name: constraints,
//! commands and the fence command select nodes by it, so a node must not be able to take another one's.

use wharfie_model::id::NodeId;

use super::error::CommandError;
use crate::state::State;

/// `HOST_NAME_MAX` in Linux.
const MAX_BYTES: usize = 64;
/// Commands take this word for the node that they run on.
const RESERVED: &str = "self";

/// Returns the hostname as a valid name, with a suffix such as `-2` if another node has it.
pub(super) fn choose(state: &State, node: &NodeId, hostname: &str) -> String {
    let mut name = hostname.replace(|c| !is_allowed(c), "-");
    name.truncate(MAX_BYTES);
    let base = match name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric()) {
        "" => "node",
        base => base,
    };
    let (mut name, mut number) = (base.to_owned(), 1_u64);
    while is_taken(state, node, &name) {
        number += 1;
        let suffix = format!("-{number}");
        name = format!("{base:.0$}{suffix}", MAX_BYTES - suffix.len());
    }
    name
}

/// Checks a name that an administrator has chosen.
pub(super) fn check(state: &State, node: &NodeId, name: &str) -> Result<(), CommandError> {
    let is_valid = name.len() <= MAX_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed);
    let name = name.to_owned();
    if !is_valid {
        return Err(CommandError::InvalidNodeName { name });
    }
    if is_taken(state, node, &name) {
        return Err(CommandError::NodeNameTaken { name });
    }
    Ok(())
}

fn is_allowed(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-._".contains(c)
}

/// Ignores case, as constraints and DNS do, and a final dot, as DNS does.
fn is_taken(state: &State, node: &NodeId, name: &str) -> bool {
    let others = state.nodes.values().filter(|other| other.id != *node);
    others
        .flat_map(|other| [other.name(), other.id.as_str()])
        .chain([RESERVED])
        .any(|taken| {
            taken
                .trim_end_matches('.')
                .eq_ignore_ascii_case(name.trim_end_matches('.'))
        })
}

#[cfg(test)]
mod tests {
    use wharfie_model::node::Node;

    use super::*;

    #[test]
    fn a_hostname_becomes_a_valid_and_unique_name() {
        let long = "a".repeat(MAX_BYTES);
        let mut state = State::default();
        for name in ["debian", "debian-2", &long] {
            (state.nodes).insert(NodeId::new(name), Node::test(name).into());
        }
        let new = NodeId::new("new");
        for (hostname, expected) in [
            ("web.example.org", "web.example.org"),
            ("debian", "debian-3"),
            ("DEBIAN", "DEBIAN-3"),
            ("debian.", "debian.-2"),
            ("--help debian *", "help-debian--"),
            ("müller", "m-ller"),
            ("self", "self-2"),
            ("", "node"),
            (&format!("{long}b"), &format!("{long:.62}-2")),
        ] {
            assert_eq!(choose(&state, &new, hostname), expected);
            assert_eq!(check(&state, &new, expected), Ok(()));
            assert_eq!(check(&state, &new, hostname).is_ok(), hostname == expected);
        }
        assert_eq!(choose(&state, &NodeId::new("debian"), "debian"), "debian");
    }
}
