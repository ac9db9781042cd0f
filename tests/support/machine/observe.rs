//! Reads the parts of a machine. Only the firewall needs a process. Nothing here panics, because
//! it also runs while a failed test unwinds.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sched::{CloneFlags, setns};

use super::{FOREIGN_TABLE, Facts, PATH};

/// The sysctls outside of `net` that a container can ask for, or that engines are known to tune.
const OTHER_SYSCTLS: &[&str] = &[
    "fs/file-max",
    "fs/inotify",
    "fs/mqueue",
    "kernel/core_pattern",
    "kernel/domainname",
    "kernel/hostname",
    "kernel/msgmax",
    "kernel/msgmnb",
    "kernel/msgmni",
    "kernel/sem",
    "kernel/shm_rmid_forced",
    "kernel/shmall",
    "kernel/shmmax",
    "kernel/shmmni",
    "vm/max_map_count",
    "vm/overcommit_memory",
    "vm/swappiness",
];

/// The sysctls that the kernel changes: keys that it generates on first use, the link's MTU, and
/// the loggers of the modules that are loaded.
const SET_BY_KERNEL: &[&str] = &["tcp_fastopen_key", "netdev_rss_key", "mtu", "nf_log"];

/// The interfaces of the host itself, as opposed to wharfie's interfaces.
const HOST_INTERFACES: &[&str] = &["all", "default", "lo", "cable0"];

/// The directories of the data root in which images and containers choose the modes.
const CONTAINER_DATA: &[&str] = &["build", "containers", "images", "volumes"];

/// Returns the mounts that a process sees, except those below `own_directories`.
///
/// Source: proc_pid_mountinfo(5).
pub(super) fn mounts(pid: u32, own_directories: &[&Path]) -> io::Result<Facts> {
    let table = fs::read(format!("/proc/{pid}/mountinfo"))?;
    let mut facts = Facts::new();
    for line in String::from_utf8_lossy(&table).lines() {
        let (point, description) =
            parse_mount(line).ok_or_else(|| io::Error::other(format!("unexpected `{line}`")))?;
        let parent = Path::new(&point).parent().unwrap_or(Path::new("/"));
        if own_directories.iter().any(|own| parent.starts_with(own)) {
            continue;
        }
        let stack = facts.entry(point).or_default();
        if !stack.is_empty() {
            stack.push_str(" + ");
        }
        stack.push_str(&description);
    }
    Ok(facts)
}

/// Returns the mount point, and the type, options and propagation of a line of `mountinfo`.
fn parse_mount(line: &str) -> Option<(String, String)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let mut fields = mount.split(' ').skip(4);
    let (point, options) = (fields.next()?, fields.next()?);
    let mut words = vec![file_system.split(' ').next()?, options];
    words.extend(fields.filter_map(|tag| tag.split(':').next()));
    Some((point.replace("\\040", " "), words.join(" ")))
}

/// Returns the writable sysctls that a process sees.
pub(super) fn sysctls(pid: u32) -> io::Result<Facts> {
    let top = Path::new("/proc/sys");
    let is_watched = |path: &Path| {
        let is_of_interface =
            (path.parent()).is_some_and(|it| it.ends_with("conf") || it.ends_with("neigh"));
        !is_named(path, SET_BY_KERNEL) && (!is_of_interface || is_named(path, HOST_INTERFACES))
    };
    in_namespaces_of(pid, || {
        let mut facts = Facts::new();
        for start in ["net"].iter().chain(OTHER_SYSCTLS) {
            for (path, metadata) in walk(&top.join(start), &is_watched)? {
                let is_setting = metadata.is_file() && metadata.mode() & 0o600 == 0o600;
                // Some cannot be read until they are set, such as `stable_secret`.
                if is_setting && let Ok(value) = fs::read_to_string(&path) {
                    facts.insert(relative(&path, top), value.trim().to_owned());
                }
            }
        }
        Ok(facts)
    })
}

/// Returns the other program's table in a process's firewall.
pub(super) fn firewall(pid: u32) -> io::Result<Facts> {
    let mut list = Command::new("nft");
    list.arg(format!("list table {FOREIGN_TABLE}"))
        .env("PATH", PATH);
    let output = in_namespaces_of(pid, || list.output())?;
    // If the table is gone, the error message takes its place.
    let text = [output.stdout, output.stderr].concat();
    Ok(rules(&String::from_utf8_lossy(&text)))
}

/// Returns a listing of the other program's table as a fact, without its indentation.
pub(super) fn rules(listing: &str) -> Facts {
    let words: Vec<&str> = listing.split_whitespace().collect();
    [(FOREIGN_TABLE.to_owned(), words.join(" "))].into()
}

/// Returns the files of a tree. Any change of a file, even of an extended attribute, moves its
/// ctime.
pub(super) fn tree(top: &Path) -> io::Result<Facts> {
    let describe = |(path, file): (PathBuf, Metadata)| {
        let ctime = format!("{}.{:09}", file.ctime(), file.ctime_nsec());
        let text = format!("{}, {} bytes, ctime {ctime}", access(&file), file.len());
        (path.display().to_string(), text)
    };
    Ok(walk(top, &|_| true)?.into_iter().map(describe).collect())
}

/// Returns the files of a data root whose modes give other users too much. They may not enter the
/// data root. In case its mode is ever lost, they may also neither write the node's files nor read
/// its keys.
pub(super) fn open_files(root: &Path) -> io::Result<Facts> {
    let mut facts = Facts::new();
    // Until a node has used the directory, it is the test's.
    if !root.join("lock").exists() {
        return Ok(facts);
    }
    let is_of_node = |path: &Path| path.parent() != Some(root) || !is_named(path, CONTAINER_DATA);
    for (path, metadata) in walk(root, &is_of_node)? {
        let is_key = path.extension().is_some_and(|it| it == "key");
        let forbidden = if path == root || is_key { 0o077 } else { 0o002 };
        if !metadata.is_symlink() && metadata.mode() & forbidden != 0 {
            facts.insert(format!("data/{}", relative(&path, root)), access(&metadata));
        }
    }
    Ok(facts)
}

fn access(file: &Metadata) -> String {
    let mode = file.mode() & 0o7777;
    format!("mode {mode:o}, owner {}:{}", file.uid(), file.gid())
}

/// Lists a path and whatever below it `is_wanted`. Files that do not exist (anymore) are left out.
fn walk(top: &Path, is_wanted: &dyn Fn(&Path) -> bool) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut found = Vec::new();
    let mut pending = vec![top.to_owned()];
    while let Some(path) = pending.pop() {
        let mut visit = || -> io::Result<Metadata> {
            let metadata = fs::symlink_metadata(&path)?;
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    pending.extend(Some(entry?.path()).filter(|path| is_wanted(path)));
                }
            }
            Ok(metadata)
        };
        match visit() {
            Ok(metadata) => found.push((path, metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

fn is_named(path: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| path.ends_with(name))
}

fn relative(path: &Path, top: &Path) -> String {
    path.strip_prefix(top).unwrap_or(path).display().to_string()
}

/// Runs `work` on a thread that has entered a process's network and UTS namespaces.
fn in_namespaces_of<T: Send>(
    pid: u32,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let enter_and_work = || {
        for name in ["net", "uts"] {
            let namespace = File::open(format!("/proc/{pid}/ns/{name}"))?;
            setns(namespace, CloneFlags::empty())?;
        }
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, enter_and_work)?;
        (thread.join()).map_err(|_| io::Error::other("the thread panicked"))?
    })
}
