//! Secrets whose content is the output of a command: `x-wharfie: {command: sops -d db.enc}`.
//!
//! ```text
//! load ─► Project::pending_secrets ─► the caller runs them ─► LoadOptions::secret_outputs ─► load
//! ```
//!
//! The loader never runs a command, so loading a project is safe, and a file with errors prompts for no passphrase.

use std::collections::BTreeMap;
use std::path::PathBuf;

use wharfie_syntax::diagnostic::Span;

use crate::context::LoadContext;
use crate::diagnostic::Problems;
use crate::document::Node;
use crate::lint::Allowances;
use crate::normalize::references;

/// The command of a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretCommand {
    /// The secret's key in the Compose file.
    pub secret: String,
    pub program: String,
    pub arguments: Vec<String>,
    /// The directory of the project that defines the command, which may be an included one.
    pub directory: PathBuf,
    /// Whether a fetched project wrote the command, provides its directory, or asks for its output.
    pub is_for_fetched_project: bool,
}

/// Returns the `command` of a secret, as it is written.
pub(crate) fn setting(secret: &Node) -> Option<&Node> {
    secret.get(Allowances::KEY)?.get("command")
}

/// Splits a shell command or a list into the program and its arguments. Returns `None` for any other value.
pub(crate) fn parse(command: &Node) -> Option<(String, Vec<String>)> {
    if let Some(line) = command.as_str() {
        let arguments = vec!["-c".to_owned(), line.to_owned()];
        return (!line.trim().is_empty()).then(|| ("/bin/sh".to_owned(), arguments));
    }
    let (program, arguments) = command.items().split_first()?;
    let program = program.as_str().filter(|it| !it.is_empty())?;
    let arguments = arguments.iter().map(|it| it.as_str().map(str::to_owned));
    Some((program.to_owned(), arguments.collect::<Option<_>>()?))
}

/// Returns the valid commands of a project, by the key of their secret.
pub(crate) fn find_all(
    model: &Node,
    context: &LoadContext<'_>,
    problems: &Problems,
) -> BTreeMap<String, SecretCommand> {
    let is_in_fetched_file = |span: Span| {
        problems
            .path(span)
            .is_some_and(|file| context.is_fetched(file))
    };
    let mut commands = BTreeMap::new();
    for (key, entry) in model.get("secrets").into_iter().flat_map(Node::entries) {
        let Some(node) = setting(&entry.node) else {
            continue;
        };
        let Some((program, arguments)) = parse(node) else {
            continue;
        };
        let directory = context.directory_at(node.span);
        let command = SecretCommand {
            secret: key.to_owned(),
            program,
            arguments,
            directory: directory.to_owned(),
            is_for_fetched_project: is_in_fetched_file(node.span)
                || context.is_fetched(directory)
                || uses(model, key).into_iter().any(is_in_fetched_file),
        };
        commands.insert(key.to_owned(), command);
    }
    commands
}

/// Returns whether builds use the secret, and nothing else does.
pub(crate) fn is_only_for_builds(model: &Node, key: &str) -> bool {
    let grants = services(model).filter_map(|service| service.get("build")?.get("secrets"));
    let of_builds = (grants.flat_map(Node::items))
        .filter(|grant| grant.get_str("source") == Some(key))
        .count();
    of_builds > 0 && of_builds == uses(model, key).len()
}

/// Returns the places where containers, routes and builds refer to a secret.
fn uses(model: &Node, key: &str) -> Vec<Span> {
    let all = services(model).flat_map(|service| references(service, "secrets"));
    all.filter(|(name, _)| *name == key)
        .map(|(_, span)| span)
        .collect()
}

fn services(model: &Node) -> impl Iterator<Item = &Node> {
    let entries = model.get("services").into_iter().flat_map(Node::entries);
    entries.map(|(_, entry)| &entry.node)
}
