//! `include`: loads another project with its own directory and variables, and adds it to this one.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Assembler, MAX_CHAIN_LEN, Scope};
use crate::context::IncludedEnvironment;
use crate::document::{Map, Node};
use crate::dotenv::{self, Format};
use crate::environment;
use crate::options::Source;
use crate::schema::Schema;

impl Assembler<'_> {
    /// Loads the project that an entry of `include` refers to.
    pub(super) fn include(&mut self, entry: &Node, scope: &Scope) -> Option<Node> {
        if self.is_exhausted {
            return None;
        }
        let paths = entry.get("path")?;
        let mut sources = Vec::new();
        for node in paths.items() {
            let text = node.as_str()?;
            let path = self.resolve_file(text, node.span)?;
            if self.including.contains(&path) || self.including.len() >= MAX_CHAIN_LEN {
                let chain: Vec<_> = self
                    .including
                    .iter()
                    .chain([&path])
                    .map(|path| path.display().to_string())
                    .collect();
                let title = format!("files include each other: {}", chain.join(" → "));
                self.problems.error(node.span, title);
                return None;
            }
            let text = self.read(&path, Some(node.span))?;
            sources.push(Source {
                path,
                text: Some(text),
            });
        }
        let first = sources.first()?.path.clone();
        let directory = match entry.get_str("project_directory") {
            Some(directory) => self.resolve_path(directory),
            None => first.parent().unwrap_or(&first).to_owned(),
        };
        let environment = self.included_environment(entry, &directory, scope);
        let included_scope = Scope {
            directory,
            environment,
        };
        let depth = self.including.len();
        self.including
            .extend(sources.iter().map(|source| source.path.clone()));
        let first_file = self.problems.source_count();
        let parsed = self.parse(&sources);
        for file in first_file..self.problems.source_count() {
            self.problems.add_include(file, entry.span);
        }
        let mut model = self.assemble(parsed, &included_scope);
        self.including.truncate(depth);
        if self.steps.resolve_environment && self.steps.interpolate {
            environment::fill_from_project(&mut model, &included_scope.environment);
        }
        self.set_default_contexts(&mut model, &included_scope);
        self.included_environments.push(IncludedEnvironment {
            files: first_file..self.problems.source_count(),
            directory: included_scope.directory,
            variables: included_scope.environment,
        });
        model.remove("name");
        Some(model)
    }

    /// Makes the included project's directory the context of its builds that do not specify one.
    fn set_default_contexts(&mut self, model: &mut Node, scope: &Scope) {
        let services = model.get_mut("services").and_then(Node::as_map_mut);
        for service in services.into_iter().flat_map(Map::values_mut) {
            if let Some(build) = service.node.get_mut("build")
                && build.get("context").is_none()
            {
                let here = Node::text(".", build.span);
                let context = self.check(&Schema::Path, here, &scope.directory, scope, Vec::new());
                build.set("context", context);
            }
        }
    }

    /// Returns the included project's variables. The parent's variables take precedence over the
    /// included project's `env_file`.
    fn included_environment(
        &mut self,
        entry: &Node,
        directory: &Path,
        scope: &Scope,
    ) -> BTreeMap<String, String> {
        let mut files = Vec::new();
        match entry.get("env_file") {
            Some(list) => {
                let paths = list
                    .items()
                    .iter()
                    .filter_map(|path| Some((self.resolve_path(path.as_str()?), path.span)));
                files.extend(paths.filter(|(path, _)| path != Path::new("/dev/null")));
                files.retain(|(path, span)| self.check_path(path, *span));
            }
            None => {
                let default = directory.join(".env");
                if self.can_read(&default, entry.span) && self.files.exists(&default) {
                    files.push((default, entry.span));
                }
            }
        }
        let mut environment = scope.environment.clone();
        let mut own = BTreeMap::new();
        for (path, span) in files {
            let Some(text) = self.read(&path, Some(span)) else {
                continue;
            };
            let lookup = |name: &str| scope.environment.get(name).cloned();
            let earlier = |name: &str| own.get(name).cloned();
            match dotenv::parse_after(&earlier, &text, Format::Compose, &lookup) {
                Ok(values) => own.extend(
                    values
                        .into_iter()
                        .filter_map(|(name, value)| Some((name, value?))),
                ),
                Err(error) => {
                    self.problems
                        .error(span, format!("{}: {error}", path.display()));
                }
            }
        }
        for (name, value) in own {
            environment.entry(name).or_insert(value);
        }
        environment
    }
}
