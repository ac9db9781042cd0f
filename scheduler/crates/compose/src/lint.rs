//! The lints of `wharfie check`: valid settings that are probably mistakes.
//!
//! Lints examine the merged tree before profiles and defaults change it, so services without an
//! active profile are included. Each rule is a method in the file for its subject, and has a page
//! in `lint/pages/`. A false positive is worse than a false negative: a rule that cannot be certain
//! either reports nothing or belongs to the pedantic group, which is off by default.
//!
//! | file | subject |
//! |---|---|
//! | [`address`] | URLs in variables that do not reach the intended service |
//! | [`docker`] | mounts of files that only Docker writes |
//! | [`exposure`] | published databases, privileges, plain-text secrets |
//! | [`image`] | tags |
//! | [`order`] | dependencies that are never satisfied, or satisfied too early |
//! | [`storage`] | lost data, missing files |
//! | [`style`] | the other pedantic rules |
//! | [`unused`] | resources that no service uses |

mod address;
mod allow;
mod docker;
mod exposure;
mod image;
mod known;
mod order;
mod rule;
mod storage;
mod style;
mod unused;

use std::collections::BTreeMap;

use wharfie_syntax::diagnostic::Diagnostic;
use wharfie_syntax::diagnostic::Span;

use super::document::{Entry, Node};
use super::files::Files;
use crate::diagnostic::Problems;
pub(super) use allow::Allowances;
pub use rule::{Group, Lints, Rule, UnknownRule};

/// Applies all rules. After errors, parts of the model may be missing, so rules that rely on
/// something being absent are skipped.
pub(super) fn lint(model: &Node, files: &dyn Files, problems: &mut Problems) {
    let is_complete = !problems.has_errors();
    let mut linter = Linter::new(model, files, problems);
    for service in linter.services.clone().values() {
        linter.image(service);
        linter.exposure(service);
        linter.docker_directories(service);
        linter.files(service);
        linter.scripts(service);
        linter.databases(service);
        linter.style(service);
        if is_complete {
            linter.order(service);
            linter.addresses(service);
        }
    }
    linter.missing_contents();
    if is_complete {
        linter.unused();
    }
}

/// Applies the rules of [`Lints::for_up`] to the selected services.
pub(super) fn lint_for_up(
    model: &Node,
    is_selected: &dyn Fn(&str) -> bool,
    files: &dyn Files,
    problems: &mut Problems,
) {
    if problems.has_errors() {
        return;
    }
    let mut linter = Linter::new(model, files, problems);
    let services = linter.services.clone();
    let selected = services
        .values()
        .filter(|service| is_selected(service.name));
    for service in selected {
        linter.docker_directories(service);
        linter.files(service);
        linter.scripts(service);
        linter.order(service);
        linter.addresses(service);
    }
}

struct Linter<'a> {
    model: &'a Node,
    services: BTreeMap<&'a str, Service<'a>>,
    files: &'a dyn Files,
    problems: &'a mut Problems,
}

#[derive(Clone, Copy)]
struct Service<'a> {
    name: &'a str,
    key: Span,
    node: &'a Node,
}

impl<'a> Service<'a> {
    fn new(name: &'a str, entry: &'a Entry) -> Self {
        Self {
            name,
            key: entry.key,
            node: &entry.node,
        }
    }

    fn items(&self, key: &str) -> &'a [Node] {
        self.node.get(key).map(Node::items).unwrap_or_default()
    }

    fn image(&self) -> Option<&'a Node> {
        self.node.get("image")
    }

    fn is_built(&self) -> bool {
        self.node.get("build").is_some()
    }

    /// Returns the variables that have a value, with the span of the value.
    fn variables(&self) -> impl Iterator<Item = (&'a str, &'a str, Span)> {
        let entries = self.node.get("environment").into_iter();
        entries
            .flat_map(Node::entries)
            .filter_map(|(name, entry)| Some((name, entry.node.as_str()?, entry.node.span)))
    }
}

impl<'a> Linter<'a> {
    fn new(model: &'a Node, files: &'a dyn Files, problems: &'a mut Problems) -> Self {
        let services = model.get("services").into_iter().flat_map(Node::entries);
        Self {
            model,
            services: services
                .map(|(name, entry)| (name, Service::new(name, entry)))
                .collect(),
            files,
            problems,
        }
    }
}

impl Linter<'_> {
    /// Reports a warning, unless the merged service's `x-wharfie` allows the rule. That `x-wharfie`
    /// may come from an anchor or another file, in which case its span does not contain the
    /// warning's span.
    fn warn(
        &mut self,
        service: &Service<'_>,
        rule: Rule,
        span: Span,
        title: impl Into<String>,
    ) -> Option<&mut Diagnostic> {
        if allow::is_allowed_by(service.node, rule) {
            return None;
        }
        Some(self.problems.warn(rule, span, title))
    }
}
