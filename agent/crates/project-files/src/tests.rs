//! Sends real directories, without a node.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::{SkippedFiles, UploadHeader};

use super::*;

/// A project that mounts `./conf` writable and `./site` read-only, and its stack directory.
struct Machines(tempfile::TempDir);

impl Machines {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn laptop(&self, name: &str) -> PathBuf {
        self.0.path().join("laptop").join(name)
    }

    fn directory(&self) -> PathBuf {
        self.0.path().join("node")
    }

    fn node(&self, name: &str) -> PathBuf {
        self.directory().join("project").join(name)
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.node(name)).ok()
    }

    fn mounts(&self) -> Mounts {
        let paths = ["conf", "site"].map(|name| (format!("project/{name}"), self.laptop(name)));
        Mounts {
            paths: paths.into(),
            written: ["project/conf".to_owned()].into(),
        }
    }

    fn scan(&self) -> Scan {
        Scan::new(&self.mounts()).unwrap()
    }

    /// Agrees to copy all data that the node would take.
    fn upload(&self) -> Vec<u8> {
        let (mut scan, mut body) = (self.scan(), Vec::new());
        let comparison = compare(&self.directory(), scan.listing()).unwrap();
        for path in scan.data().into_keys() {
            if comparison.new_paths.contains(&path) {
                scan.copy_data(&path).unwrap();
            }
        }
        scan.upload(&comparison, &mut body).unwrap();
        body
    }

    fn send(&self) -> SkippedFiles {
        receive(&self.directory(), self.upload().as_slice()).unwrap()
    }

    fn git(&self, words: &str) {
        let mut git = Command::new("git");
        let git = git.current_dir(self.laptop("")).args(words.split(' '));
        assert!(git.output().unwrap().status.success());
    }
}

fn write(path: PathBuf, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn names(names: &[&str]) -> Vec<FileName> {
    let name = |name: &&str| Path::new("project").join(name).into();
    names.iter().map(name).collect()
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    noise
}

#[test]
fn an_edit_arrives_unless_the_program_has_changed_that_file_too() {
    let machines = Machines::new();
    for name in ["edited", "both", "program", "removed"] {
        write(machines.laptop("conf").join(name), "one");
    }
    assert_eq!(machines.send(), SkippedFiles::default());
    for name in ["conf/edited", "conf/both"] {
        write(machines.laptop(name), "two");
    }
    for name in ["conf/both", "conf/program"] {
        write(machines.node(name), "own");
    }
    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(machines.node("conf/edited"), private).unwrap();
    fs::remove_file(machines.laptop("conf/removed")).unwrap();
    let expected = SkippedFiles {
        conflicts: names(&["conf/both"]),
        unlisted: names(&["conf/removed"]),
    };
    assert_eq!(machines.send(), expected);
    let read = |name: &str| machines.read(&format!("conf/{name}")).unwrap();
    let contents = ["edited", "both", "program", "removed"].map(read);
    assert_eq!(contents, ["two", "own", "own", "one"]);
    let edited = fs::metadata(machines.node("conf/edited")).unwrap();
    assert_eq!(edited.permissions().mode() & 0o777, 0o600);

    let again = compare(&machines.directory(), machines.scan().listing()).unwrap();
    assert!(!again.has_changes);
    assert_eq!(again.skipped, expected);
    write(machines.laptop("conf/both"), "own");
    assert_eq!(machines.send().conflicts, []);
}

#[test]
fn a_mounted_file_keeps_its_inode_and_an_undone_edit_is_reported() {
    let machines = Machines::new();
    write(machines.laptop("conf"), "first");
    machines.send();
    let mounted = machines.0.path().join("mounted");
    fs::hard_link(machines.node("conf"), &mounted).unwrap();
    write(machines.laptop("conf"), "two");
    assert_eq!(machines.send(), SkippedFiles::default());
    assert_eq!(fs::read_to_string(&mounted).unwrap(), "two");
    write(mounted, "first");
    assert_eq!(machines.send().conflicts, names(&["conf"]));
}

#[test]
fn a_second_name_for_written_files_is_refused() {
    let machines = Machines::new();
    write(machines.laptop("conf/a"), "one");
    symlink("conf", machines.laptop("site")).unwrap();
    assert!(matches!(
        Scan::new(&machines.mounts()),
        Err(Error::Linked(_))
    ));
}

#[test]
fn files_that_git_does_not_track_are_copied_once() {
    let machines = Machines::new();
    write(machines.laptop("conf/app.ini"), "one");
    write(machines.laptop("conf/db/rows"), "first");
    machines.git("init");
    machines.git("add conf/app.ini");
    let size = machines.scan().data()["project/conf"];
    assert_eq!((size.files, size.bytes), (1, 5));
    machines.send();
    for name in ["conf/app.ini", "conf/db/rows", "conf/db/log"] {
        write(machines.laptop(name), "two");
    }
    machines.send();
    assert_eq!(machines.read("conf/app.ini").unwrap(), "two");
    assert_eq!(machines.read("conf/db/rows").unwrap(), "first");
    assert_eq!(machines.read("conf/db/log"), None);
}

#[test]
fn without_git_a_large_written_path_is_data() {
    let machines = Machines::new();
    write(machines.laptop("conf/db"), noise((1 << 20) - 1));
    assert!(machines.scan().data().is_empty());
    write(machines.laptop("conf/log"), "1");
    assert_eq!(machines.scan().data()["project/conf"].files, 2);
}

#[test]
fn a_read_only_path_follows_the_project_by_deltas() {
    let (machines, mut video) = (Machines::new(), noise(2 << 20));
    write(machines.laptop("site/video"), &video);
    write(machines.laptop("site/old/page"), "page");
    machines.send();
    video.insert(1 << 20, 7);
    write(machines.laptop("site/video"), &video);
    fs::remove_dir_all(machines.laptop("site/old")).unwrap();
    assert!(machines.upload().len() < 100_000);
    machines.send();
    assert!(fs::read(machines.node("site/video")).unwrap() == video);
    assert!(!machines.node("site/old").exists());

    fs::remove_dir_all(machines.laptop("site")).unwrap();
    machines.send();
    assert!(machines.node("site/video").exists());
}

#[test]
fn an_interrupted_upload_changes_nothing() {
    let machines = Machines::new();
    write(machines.laptop("conf/a"), "one");
    machines.send();
    write(machines.laptop("conf/a"), "two");
    write(machines.laptop("conf/b"), noise(500_000));
    let upload = machines.upload();
    for length in [0, 10, upload.len() / 2, upload.len() - 1] {
        assert!(receive(&machines.directory(), &upload[..length]).is_err());
        assert_eq!(machines.read("conf/a").unwrap(), "one");
        assert!(!machines.node("conf/b").exists());
        assert!(!machines.directory().join("incoming").exists());
    }
}

#[test]
fn nothing_is_written_outside_the_directory() {
    let machines = Machines::new();
    let outside = machines.0.path().join("outside");
    write(outside.join("file"), "one");
    for name in ["conf/file", "conf/sub/file"] {
        write(machines.laptop(name), "one");
    }
    machines.send();
    fs::remove_dir_all(machines.node("conf/sub")).unwrap();
    fs::remove_file(machines.node("conf/file")).unwrap();
    symlink(&outside, machines.node("conf/sub")).unwrap();
    symlink(outside.join("file"), machines.node("conf/file")).unwrap();
    for name in ["conf/file", "conf/sub/file"] {
        write(machines.laptop(name), "two");
    }
    let conflicts = names(&["conf/file", "conf/sub/file"]);
    assert_eq!(machines.send().conflicts, conflicts);
    assert_eq!(fs::read_to_string(outside.join("file")).unwrap(), "one");

    let mut header = UploadHeader::default();
    let entry = machines.scan().listing().entries.values().next().cloned();
    let name = PathBuf::from("project/../../escaped").into();
    header.listing.entries.insert(name, entry.unwrap());
    let line = serde_json::to_vec(&header).unwrap();
    let refused = receive(&machines.directory(), line.as_slice());
    assert!(matches!(refused, Err(Error::InvalidName(_))));
}
