//! Selects the watched files below a path, with patterns as in a `.dockerignore`.
//!
//! Source: Docker's `.dockerignore` reference; Compose's `develop.watch` for the files that are always ignored.

use std::path::Path;

use wharfie_compose::{Dockerfile, WatchTrigger};
use wharfie_dockerfile::ignore;

use crate::build::read_ignore;
use crate::error::CliError;

/// Patterns that are always ignored: version control files and editors' temporary files.
const ALWAYS_IGNORED: [&str; 8] = [
    "**/.git",
    "**/.svn",
    "**/.DS_Store",
    "**/*~",
    "**/*.sw?",
    "**/.#*",
    "**/#*#",
    "**/4913",
];

/// Decides for each path whether it is watched.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    include: ignore::Patterns,
    ignore: ignore::Patterns,
    /// The `.dockerignore` of a build context above the watched path.
    context_ignore: ignore::Patterns,
    /// The watched path relative to that context, with a trailing slash.
    context_prefix: String,
}

impl Patterns {
    /// Returns the patterns of a `develop.watch` entry, preceded by the patterns from the
    /// `.dockerignore` files that apply to its path.
    ///
    /// # Errors
    ///
    /// Fails if a pattern is malformed, since the files that it should exclude would be synced.
    pub(super) fn of(rule: &WatchTrigger) -> Result<Self, CliError> {
        let mut patterns = Self::default();
        let mut own = None;
        if let Some(build) = &rule.build
            && build.remote_context.is_none()
            && let Ok(below) = rule.path.strip_prefix(&build.context)
        {
            let dockerfile = match &build.dockerfile {
                Dockerfile::File(path) => path.clone(),
                Dockerfile::Inline(_) => build.context.join("Dockerfile"),
            };
            let of_context = dockerignore(&build.context, &dockerfile)?;
            if below.as_os_str().is_empty() {
                own = Some(of_context);
            } else {
                patterns.context_ignore = of_context;
                patterns.context_prefix = format!("{}/", below.display());
            }
        }
        let own = match own {
            Some(own) => own.lines(),
            None => dockerignore(&rule.path, &rule.path.join("Dockerfile"))?.lines(),
        };
        for pattern in rule.include.iter().chain(&rule.ignore) {
            if let Some(mistake) = ignore::mistake(pattern) {
                return Err(CliError::new(format!(
                    "`develop.watch`: {mistake}: {pattern}"
                )));
            }
        }
        let ignored = own.iter().chain(&rule.ignore).map(String::as_str);
        Ok(Self {
            include: ignore::Patterns::new(rule.include.iter().map(String::as_str)),
            ignore: ignore::Patterns::new(ignored.chain(ALWAYS_IGNORED)),
            ..patterns
        })
    }

    /// Returns whether the file is watched. `path` is relative to the watched path, with `/` as the
    /// separator.
    pub(super) fn is_watched(&self, path: &str) -> bool {
        // The matcher "excludes" the paths that its patterns select.
        let is_included = self.include.is_empty() || self.include.excludes(path);
        let in_context = format!("{}{path}", self.context_prefix);
        is_included && !self.ignore.excludes(path) && !self.context_ignore.excludes(&in_context)
    }

    /// Returns whether the directory can be skipped because no file under it can be watched.
    pub(super) fn skips_directory(&self, directory: &str) -> bool {
        let skips = |patterns: &ignore::Patterns, path: &str| {
            patterns.excludes(path) && !patterns.may_bring_back(path)
        };
        let in_context = format!("{}{directory}", self.context_prefix);
        !directory.is_empty()
            && (skips(&self.ignore, directory) || skips(&self.context_ignore, &in_context))
    }
}

fn dockerignore(context: &Path, dockerfile: &Path) -> Result<ignore::Patterns, CliError> {
    Ok(ignore::Patterns::parse(&read_ignore(context, dockerfile)?)?)
}

#[cfg(test)]
impl Patterns {
    pub(super) fn parse(include: &[&str], ignore: &[&str]) -> Self {
        let parse = |patterns: &[&str]| ignore::Patterns::new(patterns.iter().copied());
        Self {
            include: parse(include),
            ignore: parse(ignore),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use wharfie_compose::{ServiceBuild, WatchAction};

    use super::*;

    #[track_caller]
    fn check(include: &[&str], ignore: &[&str], paths: &str, expected: &str) {
        let patterns = Patterns::parse(include, ignore);
        let watched: Vec<_> = paths
            .split(' ')
            .filter(|path| patterns.is_watched(path))
            .collect();
        assert_eq!(watched.join(" "), expected);
    }

    #[test]
    fn a_pattern_matches_a_file_or_everything_below_a_directory() {
        check(
            &[],
            &["node_modules"],
            "a node_modules/b/c x/node_modules/d",
            "a x/node_modules/d",
        );
        check(
            &[],
            &["**/node_modules/"],
            "a node_modules/b x/node_modules/d",
            "a",
        );
        check(
            &[],
            &["*.md", "!README.md"],
            "a.md README.md b/c.md",
            "README.md b/c.md",
        );
        check(
            &["*.rs", "src"],
            &["src/gen"],
            "a.rs b.c src/x src/gen/y",
            "a.rs src/x",
        );
        check(&[], &["a?c/*b*"], "abc/xby abc/x ac/b", "abc/x ac/b");
    }

    #[test]
    fn watch_ignores_what_a_build_ignores() {
        check(&[], &["*.py[cod]"], "a.py a.pyc", "a.py");
        check(&[], &["**.log", r"\*"], "a/b.log * c", "c");
        check(&[], &["a/../b", "*.md", "! r.md"], "b x.md r.md", "r.md");
        check(&["*.rs", "!gen.rs"], &[], "a.rs gen.rs", "a.rs");
    }

    #[test]
    fn the_dockerignore_of_the_build_context_applies_to_a_path_below_it() {
        let context = tempfile::tempdir().unwrap();
        std::fs::write(context.path().join(".dockerignore"), "src/gen\n*.log").unwrap();
        let rule = WatchTrigger {
            path: context.path().join("src"),
            build: Some(ServiceBuild {
                context: context.path().to_owned(),
                ..ServiceBuild::default()
            }),
            action: WatchAction::Sync,
            target: None,
            include: Vec::new(),
            ignore: Vec::new(),
            initial_sync: false,
            exec: None,
        };
        let patterns = Patterns::of(&rule).ok().unwrap();
        assert!(patterns.is_watched("a.log") && !patterns.is_watched("gen/a"));
        assert!(patterns.skips_directory("gen"));
    }

    #[test]
    fn temporary_files_of_editors_are_ignored() {
        check(
            &[],
            &ALWAYS_IGNORED,
            "a a~ b/.a.swp .git/HEAD b/#a# main.rs",
            "a main.rs",
        );
    }
}
