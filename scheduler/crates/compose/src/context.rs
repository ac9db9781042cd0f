//! The inputs that the steps after merging need besides the tree.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use wharfie_model::content::SecretBytes;
use wharfie_syntax::diagnostic::Span;

use crate::files::Files;
use crate::options::Steps;

/// The inputs to [`normalize`](mod@super::normalize) and [`resolve`](super::resolve) other than the
/// tree.
pub(super) struct LoadContext<'a> {
    pub(super) name: &'a str,
    pub(super) directory: &'a Path,
    pub(super) environment: &'a BTreeMap<String, String>,
    pub(super) stored_names: &'a BTreeSet<String>,
    pub(super) included_environments: &'a [IncludedEnvironment],
    /// The directories of fetched files.
    pub(super) fetched: &'a [PathBuf],
    pub(super) secret_outputs: &'a BTreeMap<String, SecretBytes>,
    pub(super) files: &'a dyn Files,
    pub(super) steps: Steps,
}

impl LoadContext<'_> {
    /// Returns the variables of the (possibly included) project whose file contains the span.
    pub(super) fn variables_at(&self, span: Span) -> &BTreeMap<String, String> {
        self.included_at(span)
            .map_or(self.environment, |project| &project.variables)
    }

    /// Returns the directory of the (possibly included) project whose file contains the span.
    pub(super) fn directory_at(&self, span: Span) -> &Path {
        self.included_at(span)
            .map_or(self.directory, |project| project.directory.as_path())
    }

    pub(super) fn is_fetched(&self, path: &Path) -> bool {
        self.fetched.iter().any(|root| path.starts_with(root))
    }

    fn included_at(&self, span: Span) -> Option<&IncludedEnvironment> {
        let mut included = self.included_environments.iter();
        included.find(|project| project.files.contains(&span.file))
    }
}

/// The variables of an included project, for the values that are resolved after all files are merged.
pub(super) struct IncludedEnvironment {
    /// The indexes of the project's files, as used in their spans.
    pub(super) files: Range<u32>,
    pub(super) directory: PathBuf,
    pub(super) variables: BTreeMap<String, String>,
}
