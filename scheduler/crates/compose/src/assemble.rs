//! Assembles one tree from several files: applies `include` and `extends`, and merges the rest.
//!
//! Relative paths are made absolute while their file is checked, because the merged tree does not
//! record their base directory. The base is the project directory for the project's own files, and
//! the other file's directory for included and extended files.

mod extend;
mod fetched;
mod file_context;
mod include;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use wharfie_syntax::diagnostic::Span;

use super::checker::{Checker, PathSegment, Paths};
use super::context::IncludedEnvironment;
use super::discover;
use super::document::{self, Documents, Map, Node, Value};
use super::files::Files;
use super::interpolate::{Interpolation, interpolate};
use super::merge::merge;
use super::options::{LoadOptions, Source, Steps};
use super::schema::Schema;
use super::schema::file::FILE;
use crate::diagnostic::{Owner, Problems};

/// Limit on the total size of all files. Files that each recursively include two others would
/// otherwise grow without bound.
const MAX_TOTAL_BYTES: usize = 4 * 1024 * 1024;

/// Limits the number of files for the same reason, in case they are small.
const MAX_FILES: usize = 1000;

/// Limit on the length of `include` and `extends` chains; a longer chain is an error.
const MAX_CHAIN_LEN: usize = 50;

/// The directory and environment of a project or an included project.
pub(super) struct Scope {
    /// The base directory for relative paths.
    pub(super) directory: PathBuf,
    pub(super) environment: BTreeMap<String, String>,
}

pub(super) struct Assembler<'a> {
    steps: Steps,
    project_directory: &'a Path,
    files: &'a dyn Files,
    problems: &'a mut Problems,
    pub(super) interpolation: Interpolation,
    /// The number of ports in port ranges so far, for the limit of [`Checker::ports`].
    ports: usize,
    /// See [`Checker::relative_sources`].
    pub(super) relative_sources: BTreeSet<String>,
    /// The number of files read so far.
    file_count: usize,
    /// The services of files named in `extends`, as written.
    extended_files: BTreeMap<PathBuf, Rc<Map>>,
    /// The files being included, outermost first.
    including: Vec<PathBuf>,
    /// The variables of included projects. An included project precedes the project that includes
    /// it.
    pub(super) included_environments: Vec<IncludedEnvironment>,
    /// Directories of fetched files.
    pub(super) fetched_directories: Vec<PathBuf>,
    /// The top-level `x-wharfie` of the files that were not fetched, merged.
    local_settings: Option<Node>,
    /// The size of the files read so far.
    total_bytes: usize,
    /// True if a file contains `!reset` or `!override`, so that tags may be left in the merged tree.
    pub(super) has_merge_tags: bool,
    /// Whether a file could not be read or parsed. If so, references to missing names may still be
    /// correct.
    pub(super) is_incomplete: bool,
    /// True if a limit has been exceeded: no more files are read.
    is_exhausted: bool,
}

/// A parsed file.
pub(super) struct Parsed {
    path: PathBuf,
    start: Span,
    documents: Vec<Node>,
}

impl<'a> Assembler<'a> {
    pub(super) fn new(
        options: &'a LoadOptions,
        files: &'a dyn Files,
        problems: &'a mut Problems,
    ) -> Self {
        Self {
            steps: options.steps,
            project_directory: &options.project_directory,
            files,
            problems,
            interpolation: Interpolation::default(),
            ports: 0,
            relative_sources: BTreeSet::new(),
            file_count: 0,
            extended_files: BTreeMap::new(),
            including: Vec::new(),
            included_environments: Vec::new(),
            fetched_directories: options.fetched.clone(),
            local_settings: None,
            total_bytes: 0,
            has_merge_tags: false,
            is_incomplete: false,
            is_exhausted: false,
        }
    }

    pub(super) fn parse(&mut self, sources: &[Source]) -> Vec<Parsed> {
        let mut parsed = Vec::new();
        for source in sources {
            let text = match &source.text {
                Some(text) => Some(text.clone()),
                None => self.read(&source.path, None),
            };
            let Some(text) = text else { continue };
            parsed.push(self.parse_text(&source.path, &text));
        }
        parsed
    }

    /// Reports an error if all files are empty. An individual file may be empty, for example if
    /// everything is commented out.
    pub(super) fn check_not_empty(&mut self, files: &[Parsed]) {
        if let Some(first) = files.first()
            && files.iter().all(|file| file.documents.is_empty())
            && !self.is_incomplete
        {
            self.is_incomplete = true;
            self.problems.error(first.start, "the file is empty");
        }
    }

    fn parse_text(&mut self, path: &Path, text: &str) -> Parsed {
        let file = self.problems.add_source(path, text);
        let start = Span {
            file,
            start: 0,
            end: 0,
        };
        self.total_bytes += text.len();
        self.file_count += 1;
        let documents = if let Some(title) = self.exceeded_limit() {
            self.problems.error(start, title);
            self.is_exhausted = true;
            None
        } else {
            document::parse(text, file, self.problems)
        };
        let Some(Documents {
            nodes: mut documents,
            has_merge_tags,
        }) = documents
        else {
            self.is_incomplete = true;
            return Parsed {
                path: path.to_owned(),
                start,
                documents: Vec::new(),
            };
        };
        self.has_merge_tags |= has_merge_tags;
        documents.retain(|document| !document.is_null());
        documents.retain(|document| {
            let is_map = document.as_map().is_some();
            if !is_map {
                self.is_incomplete = true;
                let title = format!("the top level must be a mapping, not {}", document.kind());
                self.problems.error(document.span, title);
            }
            is_map
        });
        Parsed {
            path: path.to_owned(),
            start,
            documents,
        }
    }

    fn exceeded_limit(&self) -> Option<String> {
        if self.total_bytes > MAX_TOTAL_BYTES {
            let title = format!("the files exceed {MAX_TOTAL_BYTES} bytes in total");
            return Some(title);
        }
        let title = format!("there are more than {MAX_FILES} files");
        (self.file_count > MAX_FILES).then_some(title)
    }

    /// Returns the project name: the name given by the user, otherwise the `name:` of the last file
    /// that has one, otherwise a name derived from the directory. Names from files and directories
    /// are normalized; a name given by the user must be valid.
    pub(super) fn project_name(
        &mut self,
        options: &LoadOptions,
        files: &[Parsed],
    ) -> Option<String> {
        if let Some(name) = &options.project_name {
            if let Err(error) = discover::check_project_name(name) {
                self.problems.error_without_location(error.to_string());
                return None;
            }
            return Some(name.clone());
        }
        let mut named = None;
        for document in files.iter().flat_map(|file| &file.documents) {
            named = document.get("name").or(named);
        }
        if let Some(node) = named {
            let mut node = node.clone();
            // Errors in the expression are reported when its file is assembled.
            let mut ignored = Problems::default();
            interpolate(
                &mut node,
                Some(&options.environment),
                &mut Interpolation::default(),
                &mut ignored,
            );
            let written = node.as_str().unwrap_or_default();
            let name = discover::normalize_project_name(written);
            if name.is_empty() {
                let title = format!("`{written}` cannot be used as a project name");
                self.problems
                    .error(node.span, title)
                    .set_help("a project name consists of lowercase letters, digits, `-` and `_`");
            }
            return Some(name);
        }
        let directory = options.name_directory.as_ref();
        let directory = directory.unwrap_or(&options.project_directory);
        let name = discover::default_project_name(directory);
        if name.is_empty() {
            let title = "the directory name cannot be used as a project name";
            self.problems
                .error_without_location(title)
                .set_help("set one with `-p`, or with `name:` in the file");
            return None;
        }
        Some(name)
    }

    pub(super) fn assemble(&mut self, files: Vec<Parsed>, scope: &Scope) -> Node {
        let nowhere = Span {
            file: u32::MAX,
            start: 0,
            end: 0,
        };
        let mut model = Node::new(Value::Map(Box::default()), nowhere);
        for file in files {
            for document in file.documents {
                model = self.document(document, model, &file.path, scope);
            }
        }
        model
    }

    fn document(&mut self, mut document: Node, model: Node, path: &Path, scope: &Scope) -> Node {
        self.interpolate_file(&mut document, scope);
        let mut document = self.check(&FILE, document, &scope.directory, scope, Vec::new());
        self.check_document_paths(&document);
        document.remove("version");
        let include = document.remove("include");
        self.extend_services(&mut document, path, scope);
        let settings = document.get("x-wharfie").cloned();
        if let Some(include) = include {
            let mut included = Node::map([], include.key);
            for entry in include.node.items() {
                if let Some(mut project) = self.include(entry, scope) {
                    remove_repeated(&included, &mut project);
                    // As in Docker Compose, an earlier project overrides a later one.
                    included = merge(&FILE, project, included);
                }
            }
            // The including file overrides what it includes.
            document = merge(&FILE, included, document);
        }
        if let Some(settings) = settings {
            self.record_settings(path, settings);
        }
        merge(&FILE, model, document)
    }

    /// Interpolates each service and resource as a separate owner, because a missing required
    /// variable is an error only for commands that need the service.
    fn interpolate_file(&mut self, document: &mut Node, scope: &Scope) {
        for (section, entry) in document.as_map_mut().into_iter().flatten() {
            let is_map = entry.node.as_map().is_some();
            if !is_map || Owner::new(section, "").is_none() {
                self.interpolate(&mut entry.node, scope);
                continue;
            }
            for (name, entry) in entry.node.as_map_mut().into_iter().flatten() {
                self.problems.set_owner(Owner::new(section, name));
                self.interpolate(&mut entry.node, scope);
            }
            self.problems.set_owner(None);
        }
    }

    fn interpolate(&mut self, node: &mut Node, scope: &Scope) {
        let environment = self.steps.interpolate.then_some(&scope.environment);
        interpolate(node, environment, &mut self.interpolation, self.problems);
    }

    fn check(
        &mut self,
        schema: &Schema,
        node: Node,
        directory: &Path,
        scope: &Scope,
        path: Vec<PathSegment>,
    ) -> Node {
        let paths = if self.steps.resolve_paths {
            Paths::Absolute(directory)
        } else {
            Paths::Relative {
                directory,
                project: self.project_directory,
            }
        };
        let mut checker = Checker {
            problems: self.problems,
            paths,
            home: scope.environment.get("HOME").map(String::as_str),
            has_templates: !self.steps.interpolate,
            path,
            ports: &mut self.ports,
            relative_sources: &mut self.relative_sources,
        };
        checker.check(schema, node)
    }

    /// Resolves a path of a checked tree, which is absolute or relative to the project's directory.
    fn resolve_path(&self, path: &str) -> PathBuf {
        self.project_directory.join(path)
    }

    /// Reads a file; an error is reported at the reference to it.
    fn read(&mut self, path: &Path, reference: Option<Span>) -> Option<String> {
        let reason = match self.files.read(path).map(String::from_utf8) {
            Ok(Ok(text)) => return Some(text),
            Ok(Err(_)) => "it is not valid UTF-8".to_owned(),
            Err(error) => error.to_string(),
        };
        self.is_incomplete = true;
        let title = format!("{} cannot be read: {reason}", path.display());
        match reference {
            Some(span) => self.problems.error(span, title),
            None => self.problems.error_without_location(title),
        };
        None
    }
}

/// Removes definitions that an earlier included project already has, such as the content of a file
/// that both include. Merging a definition with itself would duplicate its list items.
fn remove_repeated(earlier: &Node, later: &mut Node) {
    let Some(sections) = later.as_map_mut() else {
        return;
    };
    let is_repeated = |parent: &Node, key: &str, node: &Node| {
        let entry = parent.as_map().and_then(|entries| entries.get(key));
        entry.is_some_and(|entry| entry.node.has_same_content(node))
    };
    sections.retain(|section, entry| {
        if section.starts_with("x-") {
            return !is_repeated(earlier, section, &entry.node);
        }
        if let (Some(defined), Some(entries)) = (earlier.get(section), entry.node.as_map_mut()) {
            entries.retain(|name, entry| !is_repeated(defined, name, &entry.node));
        }
        true
    });
}
