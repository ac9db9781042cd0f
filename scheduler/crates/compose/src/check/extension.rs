//! Checks the keys of `x-wharfie`. Other tools ignore it, so a misspelled or misplaced setting would have no effect.

use wharfie_syntax::suggest::nearest;

use crate::checker::{Checker, PathSegment};
use crate::document::Node;
use crate::lint::Allowances;
use crate::resolve::{MOUNT_SETTINGS, PORT_SETTINGS, SERVICE_SETTINGS, VOLUME_SETTINGS};

/// The settings that are valid anywhere.
const COMMON_SETTINGS: [&str; 1] = ["allow"];
/// The settings at the top level of a file.
const FILE_SETTINGS: [&str; 2] = ["allow", "context"];

impl Checker<'_> {
    /// Checks `x-wharfie` of the current node. The resolver checks the values of a service's settings.
    pub(super) fn check_extension(&mut self, node: &Node) {
        if !node.is_null() && node.as_map().is_none() {
            let title = format!("`x-wharfie` must be a mapping, not {}", node.kind());
            self.problems.error(node.span, title);
        }
        let known: &[&str] = match self.path.as_slice() {
            [] => &FILE_SETTINGS,
            _ if self.is_service() => &SERVICE_SETTINGS,
            [PathSegment::Key(section), _] if section == "volumes" => &VOLUME_SETTINGS,
            [_, _, PathSegment::Key(list), PathSegment::Index(_)] if list == "volumes" => {
                &MOUNT_SETTINGS
            }
            [_, _, PathSegment::Key(list), PathSegment::Index(_)] if list == "ports" => {
                &PORT_SETTINGS
            }
            _ => &COMMON_SETTINGS,
        };
        for (name, entry) in node.entries().filter(|(name, _)| !known.contains(name)) {
            let title = format!("`x-wharfie` has no setting `{name}`");
            let diagnostic = self.problems.error(entry.key, title);
            match nearest(name, known.iter().copied()) {
                Some(similar) => diagnostic.suggest(similar),
                None if SERVICE_SETTINGS.contains(&name) => diagnostic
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

    /// Returns the help for an `x-wharfie` setting that is placed directly under a service.
    pub(super) fn help_for_setting(&self, key: &str) -> Option<String> {
        let extension = Allowances::KEY;
        (self.is_service() && SERVICE_SETTINGS.contains(&key))
            .then(|| format!("`{key}` belongs under `{extension}`: `{extension}: {{{key}: …}}`"))
    }

    fn is_service(&self) -> bool {
        matches!(self.path.as_slice(), [PathSegment::Key(section), _] if section == "services")
    }
}
