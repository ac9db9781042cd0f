//! The state of a schema check: the current position in a file, and the problems found so far.
//!
//! Both [`check`](mod@super::check), which walks the tree, and the expansions in
//! [`short`](super::short) use it to report errors and to resolve paths.

use std::collections::BTreeSet;
use std::path::Path;

use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::path::clean;

use crate::diagnostic::Problems;
use crate::document::{Node, Text, Value};
use crate::remote::is_remote;
use crate::section::singular;

/// Checks the values of one file.
pub(super) struct Checker<'a> {
    pub(super) problems: &'a mut Problems,
    pub(super) paths: Paths<'a>,
    pub(super) home: Option<&'a str>,
    /// True if strings still contain variables (`config --no-interpolate`).
    pub(super) has_templates: bool,
    /// The path from the top of the file to the current node.
    pub(super) path: Vec<PathSegment>,
    /// The number of ports in port ranges so far, in all files.
    pub(super) ports: &'a mut usize,
    /// As in [`Project::relative_sources`](crate::Project::relative_sources).
    pub(super) relative_sources: &'a mut BTreeSet<String>,
}

pub(super) enum PathSegment {
    Key(Text),
    Index(usize),
}

/// How relative paths are handled.
#[derive(Clone, Copy)]
pub(super) enum Paths<'a> {
    /// Paths are made absolute by resolving them against this directory.
    Absolute(&'a Path),
    /// Paths stay relative (`config --no-path-resolution`). Paths from files in another directory
    /// are made relative to the project directory.
    Relative {
        directory: &'a Path,
        project: &'a Path,
    },
}

impl Checker<'_> {
    /// Reports a value of the wrong type, and returns null for it.
    pub(super) fn type_error(&mut self, span: Span, expected: &str, actual: &str) -> Node {
        self.type_error_with(span, expected, actual, None)
    }

    /// Like [`type_error`](Self::type_error), with help.
    pub(super) fn type_error_with(
        &mut self,
        span: Span,
        expected: &str,
        actual: &str,
        help: Option<String>,
    ) -> Node {
        let title = format!("{} must be {expected}, not {actual}", self.describe());
        let diagnostic = self.problems.error(span, title);
        if let Some(help) = help {
            diagnostic.set_help(help);
        }
        Node::new(Value::Null, span)
    }

    /// Resolves a path against the directory of its file, including `~` and `..`.
    pub(super) fn absolute(&self, text: &str) -> String {
        if text.starts_with('/') || self.is_template(text) || is_remote(text) {
            return text.to_owned();
        }
        let directory = match self.paths {
            Paths::Absolute(directory) => directory,
            Paths::Relative { directory, project } if directory == project => {
                return text.to_owned();
            }
            Paths::Relative { directory, project } => {
                let path = clean(&directory.join(text));
                let relative = path.strip_prefix(clean(project)).unwrap_or(&path);
                return relative.to_string_lossy().into_owned();
            }
        };
        let path = match (text.strip_prefix('~'), self.home) {
            (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => {
                format!("{home}{rest}")
            }
            _ => text.to_owned(),
        };
        clean(&directory.join(path)).to_string_lossy().into_owned()
    }

    /// Returns whether the string contains variables that have not been substituted.
    pub(super) fn is_template(&self, text: &str) -> bool {
        text.contains('$') && (self.has_templates || self.problems.is_unresolved(text))
    }

    /// Describes the current node: `` `ports[0].target` of service `web` ``.
    pub(super) fn describe(&self) -> String {
        match self.path.as_slice() {
            [] => "the file".to_owned(),
            [PathSegment::Key(section), PathSegment::Key(name), rest @ ..]
                if singular(section).is_some() =>
            {
                let owner = format!("{} `{name}`", singular(section).unwrap_or_default());
                if rest.is_empty() {
                    owner
                } else {
                    format!("`{}` of {owner}", join(rest))
                }
            }
            path => format!("`{}`", join(path)),
        }
    }

    /// Describes the location of an attribute of the current node: `` in service `web` ``.
    pub(super) fn location(&self) -> String {
        if self.path.is_empty() {
            return " at the top level".to_owned();
        }
        format!(" in {}", self.describe())
    }
}

fn join(path: &[PathSegment]) -> String {
    let mut text = String::new();
    for segment in path {
        match segment {
            PathSegment::Key(key) if text.is_empty() => text.push_str(key),
            PathSegment::Key(key) => text.extend([".", key]),
            PathSegment::Index(index) => text.push_str(&format!("[{index}]")),
        }
    }
    text
}
