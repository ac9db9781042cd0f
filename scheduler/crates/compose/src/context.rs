//! The inputs that the steps after merging need besides the tree.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use wharfie_syntax::diagnostic::Span;

use crate::files::Files;
use crate::options::Steps;

/// The inputs to [`normalize`](mod@super::normalize) and [`resolve`](super::resolve) other than the
/// tree.
pub(super) struct LoadContext<'a> {
    pub(super) name: &'a str,
    pub(super) directory: &'a Path,
    pub(super) environment: &'a BTreeMap<String, String>,
    pub(super) included_environments: &'a [IncludedEnvironment],
    pub(super) files: &'a dyn Files,
    pub(super) steps: Steps,
}

impl LoadContext<'_> {
    /// Returns the variables of the (possibly included) project whose file contains the span.
    pub(super) fn variables_at(&self, span: Span) -> &BTreeMap<String, String> {
        let mut included = self.included_environments.iter();
        included
            .find(|project| project.files.contains(&span.file))
            .map_or(self.environment, |project| &project.variables)
    }
}

/// The variables of an included project, for the values that are resolved after all files are merged.
pub(super) struct IncludedEnvironment {
    /// The indexes of the project's files, as used in their spans.
    pub(super) files: Range<u32>,
    pub(super) variables: BTreeMap<String, String>,
}
