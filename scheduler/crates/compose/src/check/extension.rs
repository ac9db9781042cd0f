//! Checks the keys of `x-wharfie`. Other tools ignore it, so a misspelled or misplaced setting would have no effect.

use wharfie_syntax::suggest::nearest;

use crate::checker::{Checker, PathSegment};
use crate::document::{Entry, Node};
use crate::lint::Allowances;
use crate::schema::Attribute;
use crate::schema::extension::{COMMON, PLACES, SERVICE, Step, declared, names};

impl Checker<'_> {
    /// Checks `x-wharfie` of the current node. The resolver checks the values of a service's settings.
    pub(super) fn check_extension(&mut self, node: &Node) {
        if !node.is_null() && node.as_map().is_none() {
            let title = format!("`x-wharfie` must be a mapping, not {}", node.kind());
            self.problems.error(node.span, title);
        }
        let known = names(self.extension_settings());
        for (name, entry) in node.entries().filter(|(name, _)| !known.contains(name)) {
            let title = format!("`x-wharfie` has no setting `{name}`");
            let diagnostic = self.problems.error(entry.key, title);
            match nearest(name, known.iter().copied()) {
                Some(similar) => diagnostic.suggest(similar),
                None if declared(SERVICE, name).is_some() => diagnostic
                    .set_help(format!("`{name}` belongs in the service-level `x-wharfie`")),
                None => diagnostic.set_help(format!("it has {}", known.join(", "))),
            };
        }
        if let Some(allow) = node.get("allow") {
            let is_name = |node: &Node| node.as_str().is_some();
            if allow.as_map().is_some() || !allow.items().iter().all(is_name) {
                let title = "`allow` must be the name of a rule, or a list of names";
                self.problems.error(allow.span, title);
            }
        }
    }

    /// Rejects a misspelled `x-wharfie`, which would be ignored like any other extension. A longer name, such as
    /// `x-wharfie-base`, is the user's own.
    pub(super) fn check_extension_name(&mut self, key: &str, entry: &Entry) {
        let (own, prefix) = (Allowances::KEY, "x-".len());
        let is_similar = || nearest(&key[prefix..], std::iter::once(&own[prefix..])).is_some();
        let has_setting = |(name, _)| names(self.extension_settings()).contains(&name);
        if !key.starts_with(own) && is_similar() && entry.node.entries().any(has_setting) {
            let title = format!("`{key}` has settings of `{own}`, which would have no effect");
            self.problems.error(entry.key, title).suggest(own);
        }
    }

    /// Returns the help for an `x-wharfie` setting that is placed directly under a service.
    pub(super) fn help_for_setting(&self, key: &str) -> Option<String> {
        let extension = Allowances::KEY;
        (self.is_service() && declared(SERVICE, key).is_some())
            .then(|| format!("`{key}` belongs under `{extension}`: `{extension}: {{{key}: …}}`"))
    }

    /// Returns the settings that `x-wharfie` can have in the current node.
    fn extension_settings(&self) -> &'static [Attribute] {
        let matches = |(step, segment): (&Step, &PathSegment)| match (step, segment) {
            (Step::Key(expected), PathSegment::Key(key)) => key.as_str() == *expected,
            (Step::AnyKey, PathSegment::Key(_)) | (Step::AnyItem, PathSegment::Index(_)) => true,
            _ => false,
        };
        let place = PLACES.iter().find(|place| {
            place.path.len() == self.path.len() && place.path.iter().zip(&self.path).all(matches)
        });
        place.map_or(COMMON, |place| place.settings)
    }

    fn is_service(&self) -> bool {
        matches!(self.path.as_slice(), [PathSegment::Key(section), _] if section == "services")
    }
}
