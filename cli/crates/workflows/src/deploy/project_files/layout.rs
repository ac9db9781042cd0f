//! Which mounted paths belong to the project, and their names in the [stack directory](stack_directory). Pure.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use wharfie_model::host_tie::PathKind;
use wharfie_model::stack_directory::{self, COPY_ROOT};
use wharfie_syntax::path::clean;

pub(super) struct Layout {
    directory: PathBuf,
    relative_sources: BTreeSet<String>,
    /// How many levels above the project the outermost mounted directory around it is. Everything in that directory is
    /// named from there, so that a file has the same name in each mount.
    levels: usize,
}

impl Layout {
    pub(super) fn new(directory: &str, relative_sources: &BTreeSet<String>) -> Self {
        let mut layout = Self {
            directory: clean(directory.as_ref()),
            relative_sources: relative_sources.clone(),
            levels: 0,
        };
        let own = relative_sources.iter().filter(|path| layout.is_own(path));
        let levels = own.filter_map(|path| {
            layout
                .directory
                .ancestors()
                .position(|it| it == Path::new(path))
        });
        layout.levels = levels.max().unwrap_or(0);
        layout
    }

    /// Returns the name of a path, or `None` if it means a path of the node.
    pub(super) fn name(&self, path: &str) -> Option<String> {
        self.is_own(path).then(|| self.name_of(path.as_ref()))
    }

    pub(super) fn name_of_directory(&self) -> String {
        self.name_of(&self.directory)
    }

    /// Returns the source of a mount that gets a copy. Inside the project, it is the same as for a token.
    pub(super) fn copy_source(&self, path: &str) -> String {
        match clean(path.as_ref()).strip_prefix(&self.directory) {
            Ok(relative) => format!("{COPY_ROOT}{}", relative.display()),
            Err(_) => format!("{COPY_ROOT}.{}", self.name_of(path.as_ref())),
        }
    }

    fn is_own(&self, path: &str) -> bool {
        let is_inside =
            self.directory.parent().is_some() && Path::new(path).starts_with(&self.directory);
        is_inside || self.relative_sources.contains(path) && PathKind::of(path) == PathKind::Data
    }

    fn name_of(&self, path: &Path) -> String {
        let path = clean(path);
        let mut around = self.directory.ancestors().enumerate().skip(self.levels);
        let found = around.find_map(|(levels, top)| Some((levels, path.strip_prefix(top).ok()?)));
        let (levels, below) = found.unwrap_or((self.levels, path.as_path()));
        let top = stack_directory::top(levels);
        let name = PathBuf::from_iter(Path::new(&top).iter().chain(below));
        name.to_string_lossy().into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `relative` has the sources that the project in `/home/ann/shop` writes as relative paths.
    #[track_caller]
    fn check(relative: &str, path: &str, expected: Option<&str>) {
        let relative = relative.split_whitespace().map(str::to_owned).collect();
        let name = Layout::new("/home/ann/shop", &relative).name(path);
        assert_eq!(name.as_deref(), expected);
    }

    #[test]
    fn a_path_is_the_projects_if_it_is_inside_it_or_relative() {
        check("", "/home/ann/shop", Some("project"));
        check("", "/home/ann/shop/data/", Some("project/data"));
        check("", "/home/ann/shop/../common", Some("parent/common"));
        check(
            "/home/ann/common",
            "/home/ann/common",
            Some("parent/common"),
        );
        check("/home/all", "/home/all", Some("parent2/all"));
        check("", "/home/ann/common", None);
        check("/etc/localtime", "/etc/localtime", None);
    }

    #[test]
    fn a_mounted_parent_contains_the_project() {
        check("/home/ann", "/home/ann", Some("parent"));
        check("/home/ann", "/home/ann/shop/data", Some("parent/shop/data"));
    }
}
