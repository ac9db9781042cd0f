//! Converts a complete and consistent tree into a [`Stack`].
//!
//! The tree is in canonical form, so that nearly all values are valid. Values that the schema treats as plain
//! strings (addresses, restart policies, namespaces) are parsed and checked here.

mod autoscale;
mod build;
mod canary;
mod container;
mod deploy;
mod device;
mod files;
mod health;
mod ingress;
mod limits;
mod mount;
mod namespace;
mod network;
mod policy;
mod pre_start;
mod schedule;
mod service;
mod source_ranges;
mod storage;
mod swarm_template;

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::content::ContentSpec;
use wharfie_model::stack::Stack;
use wharfie_syntax::value;

use super::context::LoadContext;
use super::diagnostic::Problems;
use super::document::{Entry, Node};
use super::normalize::Selection;
use super::secret_command;
pub use build::{Dockerfile, ServiceBuild};
pub use files::MAX_CONTENT_BYTES;
pub(super) use pre_start::step_name;

/// Resolves the parts of a stack.
pub(super) struct Resolver<'a> {
    pub(super) model: &'a Node,
    pub(super) context: &'a LoadContext<'a>,
    pub(super) problems: &'a mut Problems,
    selection: &'a Selection,
}

pub(super) fn stack(
    model: &Node,
    context: &LoadContext<'_>,
    selection: &Selection,
    problems: &mut Problems,
) -> (Stack, BTreeMap<String, ServiceBuild>) {
    let mut resolver = Resolver {
        model,
        context,
        problems,
        selection,
    };
    let mut secrets = resolver.contents("secrets");
    let configs = resolver.contents("configs");
    let networks = resolver.networks();
    let volumes = resolver.volumes();
    resolver.check_shared_binds();
    let mut services = resolver.services(&secrets, &configs);
    resolver.pre_start(&mut services);
    resolver.check_autoscaled(&services);
    let commands = secret_command::find_all(model, context, resolver.problems);
    let builds = resolver.builds(&secrets, &commands);
    // Such a command runs only if its image is built.
    secrets.retain(|key, _| {
        !commands.contains_key(key) || !secret_command::is_only_for_builds(model, key)
    });
    let mut stack = Stack {
        name: context.name.to_owned(),
        services,
        networks,
        volumes,
        secrets,
        configs,
        written_paths: selection.written_paths.clone(),
        built_images: (selection.built.iter())
            .map(|(service, image)| {
                (image.clone()).unwrap_or_else(|| format!("{}-{service}", context.name))
            })
            .collect(),
        ..Stack::default()
    };
    stack.distribute_volume_templates();
    (stack, builds)
}

impl<'a> Resolver<'a> {
    /// Returns whether the service is in an active profile, regardless of whether the command
    /// selects it.
    fn is_active(&self, service: &str) -> bool {
        let selected = self.model.get("services");
        self.selection.not_selected.contains(service)
            || selected.is_some_and(|selected| selected.get(service).is_some())
    }

    /// Returns the entries of a top-level section.
    fn section(&self, name: &str) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        let section = self.model.get(name).into_iter().flat_map(Node::entries);
        section.map(|(key, entry)| (key, &entry.node))
    }

    /// Returns the final name of a declared network, volume, secret or config.
    fn final_name(&self, section: &str, key: &str) -> String {
        let name = self
            .model
            .get(section)
            .and_then(|section| section.get(key)?.get_str("name"));
        name.unwrap_or(key).to_owned()
    }

    /// Parses a value that the schema treats as a string, and reports an invalid one as "not
    /// `expected`". An empty string is treated as missing: it comes from an unset variable, which
    /// has already produced a warning.
    fn parsed<T: std::str::FromStr>(&mut self, node: Option<&Node>, expected: &str) -> Option<T> {
        let node = node?;
        let text = node.as_str().filter(|text| !text.is_empty())?;
        let value = text.parse().ok();
        if value.is_none() {
            self.problems
                .error(node.span, format!("`{text}` is not {expected}"));
        }
        value
    }
}

/// Returns a string attribute. An empty string is treated as missing, because it often comes from
/// an unset variable.
fn text(node: &Node, key: &str) -> Option<String> {
    node.get_str(key)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

fn texts(node: &Node, key: &str) -> Vec<String> {
    let list = node.get(key).map(Node::items).unwrap_or_default();
    list.iter()
        .filter_map(Node::as_str)
        .map(str::to_owned)
        .collect()
}

fn text_map(node: &Node, key: &str) -> BTreeMap<String, String> {
    let entries = node.get(key).into_iter().flat_map(Node::entries);
    let pair = |(key, entry): (&str, &Entry)| {
        let value = entry.node.as_str().unwrap_or_default();
        (key.to_owned(), value.to_owned())
    };
    entries.map(pair).collect()
}

fn size(node: &Node, key: &str) -> Option<u64> {
    value::parse_bytes(node.get_str(key)?).ok()
}

fn duration(node: &Node, key: &str) -> Option<Duration> {
    value::parse_duration(node.get_str(key)?).ok()
}

fn count<T: TryFrom<i64>>(node: &Node, key: &str) -> Option<T> {
    T::try_from(node.get_int(key)?).ok()
}

fn flag(node: &Node, key: &str) -> bool {
    node.get_bool(key).unwrap_or(false)
}

/// Returns the node at a path such as `deploy.resources`.
fn at<'a>(node: &'a Node, path: &str) -> Option<&'a Node> {
    path.split('.').try_fold(node, |node, key| node.get(key))
}

type Contents = BTreeMap<String, ContentSpec>;
