use std::os::unix::fs::symlink;

use nix::sys::stat::{Mode, SFlag, mknod};

use super::*;

/// Creates the layers `a` (uppermost) and `b` from lines such as `a/etc/passwd=text`,
/// `a/etc -> ../x`, `a/etc/passwd!` (a whiteout) and `a/etc opaque`, and checks the file that is
/// read at `path`.
#[track_caller]
fn check(shorthand: &[&str], path: &str, expected: Option<&str>) {
    let root = tempfile::tempdir().unwrap();
    for line in shorthand {
        create(root.path(), line);
    }
    let layers = [root.path().join("a"), root.path().join("b")];
    let content = read(&layers, Path::new(path))
        .unwrap()
        .map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(content.as_deref(), expected);
}

fn create(root: &Path, line: &str) {
    let make_parent = |path: &Path| fs::create_dir_all(path.parent().unwrap()).unwrap();
    if let Some((path, target)) = line.split_once(" -> ") {
        make_parent(&root.join(path));
        symlink(target, root.join(path)).unwrap();
    } else if let Some((path, text)) = line.split_once('=') {
        make_parent(&root.join(path));
        fs::write(root.join(path), text).unwrap();
    } else if let Some(path) = line.strip_suffix('!') {
        make_parent(&root.join(path));
        mknod(&root.join(path), SFlag::S_IFCHR, Mode::empty(), 0).unwrap();
    } else if let Some(path) = line.strip_suffix(" opaque") {
        fs::create_dir_all(root.join(path)).unwrap();
        xattr::set(root.join(path), "trusted.overlay.opaque", b"y").unwrap();
    } else {
        panic!("{line}");
    }
}

#[test]
fn the_uppermost_layer_wins() {
    check(
        &["a/etc/passwd=a", "b/etc/passwd=b"],
        "/etc/passwd",
        Some("a"),
    );
    check(
        &["a/etc/group=a", "b/etc/passwd=b"],
        "/etc/passwd",
        Some("b"),
    );
    check(&["a/x=1"], "/etc/passwd", None);
}

#[test]
fn a_whiteout_or_another_file_hides_lower_layers() {
    check(&["a/etc/passwd!", "b/etc/passwd=b"], "/etc/passwd", None);
    check(&["a/etc!", "b/etc/passwd=b"], "/etc/passwd", None);
    check(&["a/etc opaque", "b/etc/passwd=b"], "/etc/passwd", None);
    check(&["a/etc=file", "b/etc/passwd=b"], "/etc/passwd", None);
}

#[test]
fn an_unreadable_opaque_attribute_is_an_error() {
    let root = tempfile::tempdir().unwrap();
    assert!(!is_opaque(root.path()).unwrap());
    assert!(is_opaque(&root.path().join("missing")).is_err());
}

#[test]
fn follows_symlinks_only_inside_the_layers() {
    check(
        &["a/etc/passwd -> /lib/passwd", "b/lib/passwd=b"],
        "/etc/passwd",
        Some("b"),
    );
    check(
        &["a/etc -> lib/etc", "b/lib/etc/passwd=b"],
        "/etc/passwd",
        Some("b"),
    );
    check(
        &["a/etc/passwd -> ../../../../lib/p", "b/lib/p=b"],
        "/etc/passwd",
        Some("b"),
    );
    check(&["a/etc -> /proc/self/root/etc"], "/etc/passwd", None);
}

#[test]
fn stops_at_symlink_loops() {
    check(&["a/etc/passwd -> passwd"], "/etc/passwd", None);
    check(&["a/etc -> /x", "a/x -> /etc"], "/etc/passwd", None);
}

#[test]
fn reads_only_regular_files() {
    check(&["a/etc/passwd/x=1"], "/etc/passwd", None);
}

#[test]
fn an_unreadable_layer_does_not_expose_the_file_of_a_lower_layer() {
    let directory = tempfile::tempdir().unwrap();
    let layers = ["upper", "lower"].map(|name| directory.path().join(name));
    symlink("upper", &layers[0]).unwrap();
    fs::create_dir(&layers[1]).unwrap();
    fs::write(layers[1].join("passwd"), "old").unwrap();
    assert!(read(&layers, Path::new("/passwd")).is_err());
    assert!(locate(&layers, Path::new("/passwd")).is_err());
}
