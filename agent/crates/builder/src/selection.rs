//! Selects the files that a `COPY` or `ADD` source refers to, and determines their names.
//!
//! ```text
//! `a/*/b`             selects each match, and visits everything below it
//! `--parents a/./*/b` selects `a`, and visits only what `*/b` matches, like a `.dockerignore` pattern
//! ```
//!
//! A directory that patterns exclude is still visited if anything under it is. Paths are resolved
//! under the source's root; neither `..` nor a symlink can escape it.
//!
//! Source: BuildKit, `dockerfile2llb/convert_copy.go`; fsutil, `copy/copy.go`.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, fstatat};
use wharfie_archive::Root;
use wharfie_archive::create::Child;
use wharfie_archive::path::file_type;
use wharfie_archive::walk::names;
use wharfie_dockerfile::ignore::{Patterns, escape_wildcards, has_wildcards, matches_name};
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::xattrs::{self, Xattrs};

use super::key::{Read, ReadKind};

/// A file or directory that was selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selected {
    /// Path relative to the root, without a leading slash; empty for the root itself.
    pub(super) path: PathBuf,
    pub(super) is_directory: bool,
    /// The same path with symlinks resolved, which is what a context's patterns apply to.
    resolved: PathBuf,
}

impl Selected {
    pub(super) fn root() -> Self {
        Self {
            path: PathBuf::new(),
            is_directory: true,
            resolved: PathBuf::new(),
        }
    }

    pub(super) fn is_root(&self) -> bool {
        self.resolved.as_os_str().is_empty()
    }
}

/// The files that a step reads from a source. In all methods, `ignored` matches the files that the
/// context excludes.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    /// The source path, which may contain wildcards.
    path: String,
    /// With `--parents`, matches everything except the wanted paths. Relative to a selected
    /// directory, like `excludes`.
    unwanted: Patterns,
    excludes: Patterns,
    /// Whether something must match, which is the case without wildcards.
    is_required: bool,
}

impl Selection {
    pub(super) fn of(read: Read<'_>) -> Self {
        let (path, wanted) = match read.kind {
            ReadKind::Copy => (read.path, ""),
            ReadKind::CopyWithParents => read.path.split_once("/./").unwrap_or(("", read.path)),
            ReadKind::Mount => {
                return Self {
                    path: escape_wildcards(read.path),
                    is_required: true,
                    ..Self::default()
                };
            }
        };
        let wanted = format!("!/{wanted}");
        let wants_all = Patterns::new([wanted.as_str()]).is_empty();
        Self {
            path: path.to_owned(),
            unwanted: Patterns::new(["**", &wanted].into_iter().filter(|_| !wants_all)),
            excludes: Patterns::new(read.excludes.iter().map(String::as_str)),
            is_required: !has_wildcards(read.path),
        }
    }

    /// # Errors
    ///
    /// `ENOENT` if a path without wildcards does not exist; `ENOLINK` if a wildcard matches a link that leads nowhere.
    /// Any other error means that a directory cannot be listed.
    pub(super) fn select(&self, root: &Root, ignored: &Patterns) -> nix::Result<Vec<Selected>> {
        let without_excludes = Self {
            excludes: Patterns::default(),
            ..self.clone()
        };
        let mut all = Vec::new();
        for path in expand(root, &self.path, ignored)? {
            let is_ignored = |path: &Path| {
                !path.as_os_str().is_empty() && ignored.excludes(&path.to_string_lossy())
            };
            let absolute = Path::new("/").join(&path);
            let unfollowed = || root.open(&absolute, OFlag::O_PATH | OFlag::O_NOFOLLOW);
            let file = match root.open(&absolute, OFlag::O_PATH) {
                Ok(file) => file,
                Err(errno) if self.is_required => return Err(errno),
                Err(_) if !is_ignored(&path) && unfollowed().is_ok() => return Err(Errno::ENOLINK),
                Err(_) => continue,
            };
            let resolved = match root.path_of(&file) {
                Some(absolute) => absolute.iter().skip(1).collect(),
                None => path.clone(),
            };
            // An ignored symlink is not followed.
            if is_ignored(&path) && resolved != path {
                continue;
            }
            let is_directory = file_type(&fstat(&file)?) == SFlag::S_IFDIR;
            // A pattern that matches nothing in a directory still creates the destination.
            let needs_match = !self.unwanted.is_empty() && (self.is_required || !is_directory);
            let is_sure = !is_ignored(&resolved) && !needs_match;
            let selected = Selected {
                path,
                is_directory,
                resolved,
            };
            if is_sure || without_excludes.finds_any(root, &selected, ignored) {
                all.push(selected);
            } else if !self.is_required
                && is_ignored(&selected.resolved)
                && file_type(&fstat(&unfollowed()?)?) == SFlag::S_IFLNK
            {
                // To a build, an ignored target does not exist.
                return Err(Errno::ENOLINK);
            }
        }
        if all.is_empty() && self.is_required {
            return Err(Errno::ENOENT);
        }
        Ok(all)
    }

    /// Visits a selected file with everything below it, sorted by name.
    pub(super) fn visit(
        &self,
        root: &Root,
        selected: &Selected,
        ignored: &Patterns,
        work: &mut dyn FnMut(&Found<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = root.open(&Path::new("/").join(&selected.path), OFlag::O_PATH)?;
        let mut walk = Walk {
            selection: self,
            selected,
            ignored,
            skipped: Vec::new(),
            work,
        };
        walk.enter(&file, Path::new(""))
    }

    /// Returns whether a visit would find anything under the selected file, or an error to report.
    fn finds_any(&self, root: &Root, selected: &Selected, ignored: &Patterns) -> bool {
        let mut stop_at_first = |found: &Found<'_>| {
            if found.path.as_os_str().is_empty() {
                return Ok(());
            }
            Err(io::ErrorKind::Interrupted.into())
        };
        self.visit(root, selected, ignored, &mut stop_at_first)
            .is_err()
    }
}

/// Expands a path with wildcards. The resulting paths need not exist. Symlinks to directories are
/// followed only before the first wildcard.
fn expand(root: &Root, path: &str, ignored: &Patterns) -> nix::Result<Vec<PathBuf>> {
    let mut found = vec![PathBuf::new()];
    let mut follows_links = true;
    for part in path.split('/') {
        if !follows_links && !matches!(part, "" | "." | "..") {
            found.retain(|path| !is_link(root, path));
        }
        match part {
            "" | "." => {}
            ".." => found.iter_mut().for_each(|path| {
                path.pop();
            }),
            part if has_wildcards(part) => {
                let mut below = Vec::new();
                for path in &found {
                    match children(root, path) {
                        Ok(paths) => below.extend(paths),
                        // Not a directory, so nothing below it matches.
                        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => {}
                        Err(_) if ignored.excludes(&path.to_string_lossy()) => {}
                        Err(errno) => return Err(errno),
                    }
                }
                let matching = below.into_iter().filter(|path| {
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    matches_name(part, &name)
                });
                found = matching.collect();
                follows_links = false;
            }
            part => found.iter_mut().for_each(|path| path.push(part)),
        }
    }
    Ok(found)
}

fn is_link(root: &Root, path: &Path) -> bool {
    let file = root.open(
        &Path::new("/").join(path),
        OFlag::O_PATH | OFlag::O_NOFOLLOW,
    );
    (file.and_then(|file| fstat(&file))).is_ok_and(|stat| file_type(&stat) == SFlag::S_IFLNK)
}

fn children(root: &Root, path: &Path) -> nix::Result<Vec<PathBuf>> {
    let directory = root.open(
        &Path::new("/").join(path),
        OFlag::O_RDONLY | OFlag::O_DIRECTORY,
    )?;
    Ok(names(directory)?
        .into_iter()
        .map(|name| path.join(name))
        .collect())
}

/// Opens a child with `O_PATH`, without following a link.
fn open_child(directory: &OwnedFd, name: &OsStr) -> nix::Result<OwnedFd> {
    Child::new(directory, name.as_bytes()).open(OFlag::O_PATH)
}

/// A file found under a selected path. The selected file itself is visited first.
pub struct Found<'a> {
    /// Path relative to the selected file; empty for the selected file itself.
    pub path: &'a Path,
    pub stat: FileStat,
    /// Whether this is a directory that is included only because the step wants something under it.
    pub(super) is_parent: bool,
    location: Location<'a>,
}

enum Location<'a> {
    /// A file opened with `O_PATH`.
    Open(&'a OwnedFd),
    /// A directory and a name in it. Most walks open no file: they compare what `stat` says.
    Child(&'a OwnedFd, &'a OsStr),
}

impl<'a> Found<'a> {
    /// Wraps a file opened with `O_PATH`.
    fn of(path: &'a Path, file: &'a OwnedFd) -> nix::Result<Self> {
        Ok(Self {
            path,
            stat: fstat(file)?,
            is_parent: false,
            location: Location::Open(file),
        })
    }

    /// Opens a regular file or a directory for reading.
    ///
    /// # Errors
    ///
    /// Fails if another file has taken its name. That file is never opened, because it may be a
    /// device.
    pub(super) fn open(&self) -> io::Result<File> {
        let reopen = |file: &OwnedFd| File::open(descriptor_path(file));
        let file = match self.location {
            Location::Open(file) => return reopen(file),
            Location::Child(directory, name) => open_child(directory, name)?,
        };
        let identity = |stat: &FileStat| (stat.st_dev, stat.st_ino, file_type(stat));
        if identity(&fstat(&file)?) != identity(&self.stat) {
            let path = self.path.display();
            return Err(io::Error::other(format!(
                "`{path}` was replaced while it was read; build again"
            )));
        }
        reopen(&file)
    }

    /// Returns the extended attributes that a layer can store.
    pub(super) fn xattrs(&self) -> io::Result<Xattrs> {
        match self.location {
            Location::Open(file) => xattrs::of_descriptor(file.as_fd()),
            Location::Child(directory, name) => {
                xattrs::of_path(&descriptor_path(directory).join(name))
            }
        }
    }

    pub fn link_target(&self) -> io::Result<PathBuf> {
        let target = match self.location {
            // An empty name means the link itself: see readlinkat(2).
            Location::Open(link) => readlinkat(link, ""),
            Location::Child(directory, name) => readlinkat(directory, name),
        };
        Ok(target?.into())
    }
}

struct Walk<'a> {
    selection: &'a Selection,
    selected: &'a Selected,
    ignored: &'a Patterns,
    /// Ancestors of the current file that are excluded unless something in them is visited.
    skipped: Vec<SkippedDirectory>,
    work: &'a mut dyn FnMut(&Found<'_>) -> io::Result<()>,
}

struct SkippedDirectory {
    file: Rc<OwnedFd>,
    path: PathBuf,
    /// As in [`Found`].
    is_parent: bool,
}

impl Walk<'_> {
    fn visit(&mut self, found: &Found<'_>) -> io::Result<()> {
        for skipped in self.skipped.drain(..) {
            (self.work)(&Found {
                is_parent: skipped.is_parent,
                ..Found::of(&skipped.path, &skipped.file)?
            })?;
        }
        (self.work)(found)
    }

    /// Visits an open file and everything under it.
    fn enter(&mut self, file: &OwnedFd, path: &Path) -> io::Result<()> {
        let found = Found::of(path, file)?;
        self.visit(&found)?;
        if file_type(&found.stat) != SFlag::S_IFDIR {
            return Ok(());
        }
        self.children(file, path)
    }

    fn children(&mut self, directory: &OwnedFd, path: &Path) -> io::Result<()> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        for name in names(openat(directory, ".", flags, Mode::empty())?)? {
            self.child(directory, &name, &path.join(&name))?;
        }
        Ok(())
    }

    fn child(&mut self, directory: &OwnedFd, name: &OsStr, path: &Path) -> io::Result<()> {
        let in_context = self.selected.resolved.join(path);
        let (in_context, below) = (in_context.to_string_lossy(), path.to_string_lossy());
        let (mut is_left_out, mut is_parent) = (false, false);
        for (patterns, path, is_of_step) in [
            (self.ignored, &in_context, false),
            (&self.selection.unwanted, &below, true),
            (&self.selection.excludes, &below, true),
        ] {
            if !patterns.is_empty() && patterns.excludes(path) {
                // An excluded directory may contain files that a later pattern re-includes.
                if !patterns.may_bring_back(path) {
                    return Ok(());
                }
                is_left_out = true;
                is_parent |= is_of_step;
            }
        }
        let Some(stat) = unless_removed(fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW))?
        else {
            return Ok(());
        };
        if file_type(&stat) != SFlag::S_IFDIR {
            let location = Location::Child(directory, name);
            let found = Found {
                path,
                stat,
                is_parent: false,
                location,
            };
            return if is_left_out {
                Ok(())
            } else {
                self.visit(&found)
            };
        }
        match unless_removed(open_child(directory, name))? {
            Some(child) if is_left_out => {
                let child = Rc::new(child);
                self.skipped.push(SkippedDirectory {
                    file: child.clone(),
                    path: path.to_owned(),
                    is_parent,
                });
                self.children(&child, path)?;
                self.skipped.pop();
                Ok(())
            }
            Some(child) => self.enter(&child, path),
            None => Ok(()),
        }
    }
}

/// Returns `None` for a file that was removed after its directory was read.
fn unless_removed<T>(result: nix::Result<T>) -> nix::Result<Option<T>> {
    match result {
        Err(Errno::ENOENT) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Lists a selection. The source is written as in `COPY`, with its flags. Each selected path is
    /// followed by a colon and the files under it.
    fn selected(root: &Path, ignored: &str, source: &str) -> nix::Result<String> {
        let flags = source.split(' ');
        let excludes = flags.filter_map(|flag| flag.strip_prefix("--exclude="));
        let selection = Selection::of(Read {
            source: 0,
            path: source.rsplit(' ').next().unwrap(),
            kind: match source.split(' ').next() {
                Some("--parents") => ReadKind::CopyWithParents,
                Some("--mount") => ReadKind::Mount,
                _ => ReadKind::Copy,
            },
            excludes: &Vec::from_iter(excludes.map(str::to_owned)),
        });
        let (root, ignored) = (Root::of_host(root)?, Patterns::new(ignored.split(' ')));
        let mut text = String::new();
        for selected in selection.select(&root, &ignored)? {
            text += &format!("{}:", selected.path.display());
            let mut add = |found: &Found<'_>| {
                text += &format!("{} ", found.path.display());
                Ok(())
            };
            selection
                .visit(&root, &selected, &ignored, &mut add)
                .unwrap();
        }
        Ok(text.trim_end().to_owned())
    }

    /// Source: both builders of dockerd 20.10 fail.
    #[test]
    fn a_wildcard_that_matches_a_dangling_link_is_an_error_unless_the_link_is_ignored() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("data"), "").unwrap();
        std::os::unix::fs::symlink("nowhere", root.path().join("dangling")).unwrap();
        assert_eq!(selected(root.path(), "", "da*"), Err(Errno::ENOLINK));
        assert_eq!(selected(root.path(), "dangling", "da*").unwrap(), "data:");
        assert_eq!(selected(root.path(), "", "*/x").unwrap(), "");
        fs::write(root.path().join("nowhere"), "").unwrap();
        assert_eq!(selected(root.path(), "nowhere", "da*"), Err(Errno::ENOLINK));
        let parents = selected(root.path(), "nowhere", "--parents da*/./x");
        assert_eq!(parents, Err(Errno::ENOLINK));
        assert_eq!(
            selected(root.path(), "nowhere dangling", "da*").unwrap(),
            "data:"
        );
    }

    /// Source: the BuildKit of dockerd 20.10.
    #[test]
    fn links_to_directories_are_followed_only_before_a_wildcard() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("d")).unwrap();
        fs::write(root.path().join("d/file"), "").unwrap();
        std::os::unix::fs::symlink("d", root.path().join("link")).unwrap();
        assert_eq!(selected(root.path(), "", "*/file").unwrap(), "d/file:");
        assert_eq!(selected(root.path(), "", "link/*").unwrap(), "link/file:");
        assert_eq!(selected(root.path(), "", "l*/").unwrap(), "link: file");
    }

    #[test]
    fn patterns_exclude_and_reinclude_at_any_depth() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("d/e")).unwrap();
        fs::create_dir_all(root.path().join("o/empty")).unwrap();
        for name in ["t", "d/u", "d/e/t", "d/e/x"] {
            fs::write(root.path().join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("d", root.path().join("link")).unwrap();
        let missing = Err(Errno::ENOENT);
        for (ignored, source, expected) in [
            ("* !d/e/t", "/", Ok(": d d/e d/e/t")),
            ("* !d/e/t", "d", Ok("d: e e/t")),
            ("* !d/e/t", "d/*", Ok("d/e: t")),
            ("** !**/t", "*", Ok("d: e e/t t:")),
            ("** !**/t", "o", missing),
            ("d", "d/u", missing),
            ("d", "link", missing),
            ("d/u", "link/u", missing),
            ("d/e", "link", Ok("link: u")),
            (
                "d !d/e",
                "--exclude=**/x --exclude=o --exclude=link /",
                Ok(": d d/e d/e/t t"),
            ),
            ("", "--exclude=* --exclude=!e/t d", Ok("d: e e/t")),
            ("", "--parents **/t", Ok(": d d/e d/e/t t")),
            ("", "--parents */e", Ok(": d d/e d/e/t d/e/x")),
            ("", "--parents d/./e/t", Ok("d: e e/t")),
            ("", "--parents d/./", Ok("d: e e/t e/x u")),
            ("", "--parents o/empty/", Ok(": o o/empty")),
            ("", "--parents link", Ok(": link")),
            ("", "--parents --exclude=d/e d", Ok(": d d/u")),
            ("", "--parents --exclude=t t", Ok(":")),
            ("", "--parents **/none", Ok(":")),
            ("", "--mount d/e", Ok("d/e: t x")),
            ("", "--mount [d]", missing),
            ("", "--parents d/none", missing),
            ("", "--parents link/u", missing),
            ("", "--parents t/./t", missing),
            ("d/u", "--parents d/u", missing),
        ] {
            let found = selected(root.path(), ignored, source);
            assert_eq!(
                found,
                expected.map(str::to_owned),
                "{source} without {ignored}"
            );
        }
    }

    #[test]
    fn a_file_that_takes_the_name_of_a_found_one_is_not_opened() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::write(path("file"), "old").unwrap();
        let mut replace = |found: &Found<'_>| {
            if found.path == Path::new("file") {
                fs::write(path("other"), "new")?;
                fs::rename(path("other"), path("file"))?;
            }
            found.open().map(drop)
        };
        let (all, nothing) = (Selection::default(), Patterns::default());
        let opened = Root::of_host(root.path()).unwrap();
        let visited = all.visit(&opened, &Selected::root(), &nothing, &mut replace);
        assert_eq!(
            visited.unwrap_err().to_string(),
            "`file` was replaced while it was read; build again"
        );
    }
}
