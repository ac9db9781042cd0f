//! Executes `COPY`, `ADD` and `WORKDIR` on a sandbox's files.
//!
//! ```text
//! source's root ─► open files (`transfer`) ─► root of the sandbox
//! ```
//!
//! The source and the target are mounted by different threads, each of which sees only its own
//! mount. Files that replace nothing bypass the overlay ([`vacant`]), and the contents of large
//! ones are written while the layer is hashed ([`DeferredContents`]).

use std::io::{self, Read};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, readlinkat};
use nix::sys::stat::{Mode, SFlag, fchmod, fstat, futimens};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, fchown};
use tar::{Builder, EntryType, Header};
use tokio_util::sync::CancellationToken;
use wharfie_archive::Root;
use wharfie_archive::decompress::decompress;
use wharfie_archive::path::{ContainerPath, file_type};
use wharfie_archive::tarball::starts_with_header;
use wharfie_archive::unpack::{self, Archive, TarStream, UnpackError, UnpackOptions};
use wharfie_dockerfile::plan::{CopyItem, CopyStep};
use wharfie_image::DeferredContents;
use wharfie_runtime::ContainerError;
use wharfie_runtime::user::{self, UserFiles};
use wharfie_sys::{tasks, xattrs};

use super::BuildError;
use super::chmod::changed_mode;
use super::error::FileError;
use super::sandbox::Sandbox;
use super::selection::{Selected, Selection};
use super::source::{Source, missing};
use super::transfer::{self, Attributes};
use super::{key, vacant};

/// One file or directory and its destination path.
struct Transfer {
    selection: Selection,
    selected: Selected,
    target: PathBuf,
    /// Whether this is an archive to unpack.
    unpacked: bool,
}

/// Copies files into a sandbox. The contents of large files may still have to be written.
pub(super) async fn copy(
    sandbox: &Sandbox,
    step: &CopyStep,
    sources: &[Source],
) -> Result<DeferredContents, BuildError> {
    sandbox.prepare_files().await?;
    let destination = Destination::find(sandbox, &step.destination).await?;
    let attributes = Attributes {
        owner: step
            .owner
            .as_deref()
            .map(|owner| resolve_owner(owner, &sandbox.layers))
            .transpose()?,
        mode: step.mode.clone(),
    };
    let mut found = Vec::new();
    for item in &step.items {
        let CopyItem::Files {
            source,
            path,
            unpack,
        } = item
        else {
            continue;
        };
        let selection = Selection::of(key::Read {
            source: *source,
            path,
            kind: key::ReadKind::of(step),
            excludes: &step.excludes,
        });
        let Some(source) = sources.get(*source) else {
            continue;
        };
        let wanted = selection.clone();
        let selected = source
            .with_root(move |root, ignored| wanted.select(root, ignored))
            .await?
            .map_err(|errno| missing(path, errno.into()))?;
        found.extend(
            selected
                .into_iter()
                .map(|selected| (source, selection.clone(), *unpack, selected)),
        );
    }
    let mut is_directory = destination.is_directory;
    let mut deferred = DeferredContents::default();
    for (source, selection, unpack, selected) in found {
        let unpacked = unpack && !selected.is_directory && {
            let selected = selected.path.clone();
            source
                .with_root(move |root, _| is_archive(root, &selected))
                .await?
        };
        let target = if selected.is_directory || unpacked {
            destination.path.clone()
        } else if is_directory {
            destination
                .path
                .join(selected.path.file_name().unwrap_or_default())
        } else {
            destination.path.clone()
        };
        is_directory |= selected.is_directory || unpacked;
        let new_directory = if selected.is_directory || unpacked {
            Some(&*target)
        } else {
            target.parent()
        };
        make_parents(sandbox, new_directory, &attributes).await?;
        let transfer = Transfer {
            selection,
            selected,
            target,
            unpacked,
        };
        if transfer.unpacked {
            write_deferred(sandbox, &mut deferred).await?;
            unpack_archive(source, sandbox, transfer, attributes.owner).await?;
        } else {
            deferred = send(source, sandbox, transfer, &attributes, deferred).await?;
        }
    }
    for item in &step.items {
        if let CopyItem::Inline { name, content } = item {
            let target = if is_directory {
                destination.path.join(name)
            } else {
                destination.path.clone()
            };
            make_parents(sandbox, target.parent(), &attributes).await?;
            write_deferred(sandbox, &mut deferred).await?;
            write_inline(sandbox, target, content.clone(), &attributes).await?;
        }
    }
    Ok(deferred)
}

/// Writes the deferred contents of copied files. This must happen before anything reads or replaces
/// them.
pub(super) async fn write_deferred(
    sandbox: &Sandbox,
    deferred: &mut DeferredContents,
) -> Result<(), BuildError> {
    if deferred.is_empty() {
        return Ok(());
    }
    let (deferred, layer) = (std::mem::take(deferred), sandbox.changes());
    let written = tasks::blocking(move || deferred.write(layer.as_ref())).await;
    written.map_err(|error: io::Error| FileError::Write(error).into())
}

/// Gives the copy of a mounted directory the mode of the original, which [`copy`] does not. As in
/// BuildKit, the root of a context is an exception.
pub(super) async fn copy_directory_mode(
    sandbox: &Sandbox,
    context: &Source,
    path: &str,
) -> Result<(), BuildError> {
    let selection = Selection::of(key::Read {
        source: 0,
        path,
        kind: key::ReadKind::Mount,
        excludes: &[],
    });
    let mode = context.with_root(move |root, ignored| -> nix::Result<Option<Mode>> {
        let selected = selection.select(root, ignored)?.pop();
        let Some(selected) = selected.filter(|it| it.is_directory && !it.is_root()) else {
            return Ok(None);
        };
        let directory = root.open(&Path::new("/").join(&selected.path), OFlag::O_PATH)?;
        Ok(Some(Mode::from_bits_truncate(fstat(&directory)?.st_mode)))
    });
    let Some(mode) = mode.await?.map_err(|errno| missing(path, errno.into()))? else {
        return Ok(());
    };
    let target = ContainerPath::new(path).cleaned;
    let set = sandbox.with_changes(move |root| {
        let directory = root.open(&target, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        fchmod(&directory, mode)
    });
    set.await?.map_err(|errno| FileError::SetMode(errno).into())
}

/// Creates the missing parent directories of the copied files. They get the files' owner, and also
/// their mode if it is octal.
async fn make_parents(
    sandbox: &Sandbox,
    directory: Option<&Path>,
    attributes: &Attributes,
) -> Result<(), BuildError> {
    let octal = attributes
        .mode
        .as_deref()
        .and_then(|mode| u32::from_str_radix(mode, 8).ok());
    let directory = directory.unwrap_or(Path::new("/")).to_owned();
    let path = directory.clone();
    let owner = attributes.owner;
    let made = sandbox.with_root(move |root| make_directories(root, &directory, owner, octal));
    made.await?.map_err(|errno| match errno {
        Errno::ENOTDIR => FileError::NotADirectory(path).into(),
        errno => FileError::CreateParent { path, errno }.into(),
    })
}

/// Creates the missing directories of a path. Existing directories are left unchanged.
///
/// Under a setgid directory, new directories inherit that bit, and also the group if there is no
/// `owner`. Without a `mode`, they get 755, or less if a default ACL restricts them.
fn make_directories(
    root: &Root,
    path: &Path,
    owner: Option<(u32, u32)>,
    mode: Option<u32>,
) -> nix::Result<()> {
    let mut above = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::Normal(name) => above.push(name),
            Component::ParentDir => {
                above.pop();
            }
            _ => continue,
        }
        if root
            .open(&above, OFlag::O_PATH | OFlag::O_DIRECTORY)
            .is_ok()
        {
            continue;
        }
        root.make_directory(&above)?;
        let directory = root.open(&above, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        let created = fstat(&directory)?;
        let setgid = created.st_mode & libc::S_ISGID;
        let (uid, gid) = owner.unwrap_or((0, if setgid == 0 { 0 } else { created.st_gid }));
        fchown(
            &directory,
            Some(Uid::from_raw(uid)),
            Some(Gid::from_raw(gid)),
        )?;
        let mode = match mode {
            Some(mode) => mode,
            // The kernel has applied the ACL instead of the node's umask.
            None if has_default_acl(&directory)? => created.st_mode & 0o755,
            None => 0o755,
        };
        fchmod(&directory, Mode::from_bits_truncate(mode | setgid))?;
    }
    Ok(())
}

fn has_default_acl(directory: &OwnedFd) -> nix::Result<bool> {
    let attributes = xattrs::of_descriptor(directory.as_fd())
        .map_err(|error| Errno::try_from(error).unwrap_or(Errno::EIO))?;
    Ok(attributes.contains_key(b"system.posix_acl_default".as_slice()))
}

struct Destination {
    /// Absolute path, with symlinks resolved in the part that exists.
    path: PathBuf,
    is_directory: bool,
}

impl Destination {
    async fn find(sandbox: &Sandbox, text: &str) -> Result<Self, BuildError> {
        let path = ContainerPath::new(text);
        let says_directory = text.ends_with('/') || text.ends_with("/.");
        let found = sandbox.with_root(move |root| {
            let file = root.open(&path.cleaned, OFlag::O_PATH).ok();
            let resolved = file.as_ref().and_then(|file| root.path_of(file));
            let is_directory = file
                .and_then(|file| fstat(&file).ok())
                .is_some_and(|stat| file_type(&stat) == SFlag::S_IFDIR);
            Some(Self {
                path: resolved.or_else(|| follow_dangling(root, path.cleaned))?,
                is_directory: is_directory || says_directory,
            })
        });
        (found.await?).ok_or_else(|| FileError::LinkLoop(text.to_owned()).into())
    }
}

/// Resolves a dangling symlink to its missing target. Any other path is returned unchanged,
/// except for a symlink loop, which has no target.
fn follow_dangling(root: &Root, path: PathBuf) -> Option<PathBuf> {
    /// `MAXSYMLINKS` of Linux.
    const MAX_LINKS: usize = 40;
    let follow = |link: &PathBuf| {
        let parent = root.open(link.parent()?, OFlag::O_PATH).ok()?;
        let target = readlinkat(&parent, link.file_name()?).ok()?;
        let target = root.path_of(&parent)?.join(target);
        Some(ContainerPath::new(target.to_str()?).cleaned)
    };
    let mut targets = std::iter::successors(Some(path), follow);
    let last = targets.by_ref().take(MAX_LINKS).last();
    last.filter(|_| targets.next().is_none())
}

/// Resolves an owner such as `0:0`, `www` or `1000` to IDs. As in BuildKit, an unknown user is
/// root, and an unknown group is the user's group.
///
/// # Errors
///
/// Without an `/etc/passwd`, fails for anything other than numbers and `root`.
fn resolve_owner(owner: &str, layers: &[PathBuf]) -> Result<(u32, u32), BuildError> {
    let (name, group) = owner.split_once(':').unwrap_or((owner, ""));
    let accounts = UserFiles::from_layers(layers)?;
    let number = name.parse::<u32>().ok();
    let account = user::resolve(name, &[], &accounts).ok();
    let (uid, own_gid) = match (number, account) {
        // The group of a bare number is the same number.
        (Some(uid), _) => (uid, uid),
        (None, Some(account)) => (account.uid, account.gid),
        (None, None) if accounts.passwd.is_empty() && !matches!(name, "" | "root") => {
            return Err(FileError::NoAccounts.into());
        }
        (None, None) => (0, 0),
    };
    let with_group = user::resolve(&format!("0:{group}"), &[], &accounts);
    let gid = match group {
        "" if owner.contains(':') => 0,
        "" => own_gid,
        _ => with_group.map_or(own_gid, |user| user.gid),
    };
    Ok((uid, gid))
}

/// Returns whether a file is a tar archive, compressed or not, based on its content rather than its
/// name.
fn is_archive(root: &Root, path: &Path) -> bool {
    let open = || {
        let file = root.open_regular(&Path::new("/").join(path)).ok()?;
        let mut start = Vec::new();
        let mut content = decompress(file).ok()?.take(512);
        content.read_to_end(&mut start).ok()?;
        Some(starts_with_header(&start))
    };
    open().unwrap_or(false)
}

/// Finds files on the source's thread and writes them on the sandbox's thread.
async fn send(
    source: &Source,
    sandbox: &Sandbox,
    mut transfer: Transfer,
    attributes: &Attributes,
    mut deferred: DeferredContents,
) -> Result<DeferredContents, BuildError> {
    let (target, is_directory) = (transfer.target.clone(), transfer.selected.is_directory);
    let resolve = move |root: &Root| vacant::resolve(root, &target, is_directory);
    let vacant = sandbox.with_root(resolve).await?;
    let (route, deferred) = match vacant {
        Some(resolved) => {
            transfer.target = resolved;
            (Route::WritableLayer, Some(deferred))
        }
        None => {
            write_deferred(sandbox, &mut deferred).await?;
            (Route::Overlay, None)
        }
    };
    let (mut sender, files) = transfer::channel(
        source.kind(),
        attributes.clone(),
        deferred,
        source.file_digests(),
    );
    let directory = is_directory.then(|| transfer.target.clone());
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let finding = source.with_root(move |root, ignored| {
        let mut modified = 0;
        (transfer.selection).visit(root, &transfer.selected, ignored, &mut |found| {
            if cancel.is_cancelled() {
                return Err(io::Error::other("the build was cancelled"));
            }
            if found.path.as_os_str().is_empty() {
                modified = found.stat.st_mtime;
            }
            sender.send(found, &transfer.target)
        })?;
        Ok((modified, sender.finish()?))
    });
    let writing = write(
        sandbox,
        route,
        PathBuf::from("/"),
        files,
        UnpackOptions::default(),
    );
    let (read, written) = tokio::join!(finding, writing);
    let (modified, deferred) = finish(read, written)?;
    if let Some(directory) = directory {
        set_time(sandbox, route, directory, modified).await?;
    }
    Ok(deferred.unwrap_or_default())
}

/// How files are written into a sandbox.
#[derive(Clone, Copy)]
enum Route {
    Overlay,
    /// Only for a [`vacant`] target.
    WritableLayer,
}

impl Route {
    async fn with_root<T: Send + 'static>(
        self,
        sandbox: &Sandbox,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Result<T, ContainerError> {
        match self {
            Self::Overlay => sandbox.with_root(work).await,
            Self::WritableLayer => sandbox.with_changes(work).await,
        }
    }
}

/// Gives the destination directory the source directory's timestamp. Otherwise identical files
/// would produce a different layer each time.
async fn set_time(
    sandbox: &Sandbox,
    route: Route,
    path: PathBuf,
    modified: i64,
) -> Result<(), BuildError> {
    let set = route.with_root(sandbox, move |root| {
        let directory = root.open(&path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        let time = TimeSpec::new(modified, 0);
        futimens(&directory, &time, &time)
    });
    set.await?.map_err(|errno| FileError::SetTime(errno).into())
}

/// Unpacks an archive of the source in the sandbox.
async fn unpack_archive(
    source: &Source,
    sandbox: &Sandbox,
    transfer: Transfer,
    owner: Option<(u32, u32)>,
) -> Result<(), BuildError> {
    let (reader, mut writer) = io::pipe().map_err(FileError::Write)?;
    let reading = source.with_root(move |root, _| -> io::Result<()> {
        let path = Path::new("/").join(&transfer.selected.path);
        io::copy(&mut decompress(root.open_regular(&path)?)?, &mut writer).map(drop)
    });
    let writing = write(
        sandbox,
        Route::Overlay,
        transfer.target,
        TarStream::new(reader),
        UnpackOptions {
            owner,
            replaces_any_type: true,
            ..UnpackOptions::default()
        },
    );
    let (read, written) = tokio::join!(reading, writing);
    finish(read, written)
}

async fn write(
    sandbox: &Sandbox,
    route: Route,
    into: PathBuf,
    files: impl Archive + Send + 'static,
    options: UnpackOptions,
) -> Result<Result<(), UnpackError>, ContainerError> {
    let options = UnpackOptions {
        changes_directories: true,
        sets_layer_xattrs: true,
        ..options
    };
    let write = move |root: &Root| {
        unpack::unpack_with(
            root,
            &ContainerPath::new(&into.to_string_lossy()),
            files,
            options,
        )
    };
    route.with_root(sandbox, write).await
}

/// Combines the results of both sides. If writing failed, the source's error is only a consequence
/// of that.
fn finish<T>(
    read: Result<io::Result<T>, BuildError>,
    written: Result<Result<(), UnpackError>, ContainerError>,
) -> Result<T, BuildError> {
    written?.map_err(FileError::Unpack)?;
    read?.map_err(|error| FileError::ReadSource(error).into())
}

async fn write_inline(
    sandbox: &Sandbox,
    target: PathBuf,
    content: String,
    attributes: &Attributes,
) -> Result<(), BuildError> {
    let (uid, gid) = attributes.owner.unwrap_or((0, 0));
    let mode = changed_mode(0o644, attributes.mode.as_deref(), false);
    let mut archive = Builder::new(Vec::new());
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_uid(uid.into());
    header.set_gid(gid.into());
    header.set_mode(mode);
    header.set_mtime(0);
    header.set_size(content.len() as u64);
    let name = target.strip_prefix("/").unwrap_or(&target).to_owned();
    let packed = archive
        .append_data(&mut header, name, content.as_bytes())
        .and_then(|()| archive.into_inner());
    let bytes = packed.map_err(FileError::Write)?;
    let unpacked = sandbox
        .with_root(move |root| unpack::unpack(root, &ContainerPath::new("/"), bytes.as_slice()));
    unpacked
        .await?
        .map_err(|error| FileError::Unpack(error).into())
}

/// Creates a working directory and its parents. New directories are owned by the user.
pub(super) async fn make_workdir(
    sandbox: &Sandbox,
    path: &str,
    user: &str,
) -> Result<(), BuildError> {
    sandbox.prepare_files().await?;
    let owner = (!user.is_empty()).then(|| resolve_owner(user, &sandbox.layers));
    let owner = owner.transpose()?;
    let path = PathBuf::from(path);
    let made = sandbox.with_root(move |root| make_directories(root, &path, owner, None));
    made.await?
        .map_err(|errno| FileError::CreateWorkingDirectory(errno).into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_default_acl_restricts_new_directories() {
        let top = tempfile::tempdir().unwrap();
        // `u::rwx,g::r,o::-`, in the kernel's format.
        let acl = hex::decode("0200000001000700ffffffff04000400ffffffff20000000ffffffff").unwrap();
        xattr::set(top.path(), "system.posix_acl_default", &acl).unwrap();
        let root = Root::of_host(top.path()).unwrap();
        make_directories(&root, Path::new("/a/b"), None, None).unwrap();
        let made = std::fs::metadata(top.path().join("a/b")).unwrap();
        assert_eq!(made.mode() & 0o7777, 0o740);
    }
}
