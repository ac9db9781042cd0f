//! Compares a mirror with an exact archive of its source.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, lchown, symlink};
use std::time::Duration;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::edits::{Edit, let_settle, listing};

fn pair() -> (TempDir, TempDir, Mirror) {
    let [source, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mirror = Mirror::new(copy.path().to_owned());
    (source, copy, mirror)
}

#[track_caller]
fn check(mirror: &mut Mirror, source: &Path) -> Fingerprint {
    let fingerprint = mirror
        .finish(source, Instant::now() + Duration::from_secs(600))
        .unwrap();
    assert_eq!(listing(&mirror.directory), listing(source));
    assert!(fingerprint.matches(source).unwrap());
    fingerprint
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn a_mirror_equals_its_source_after_any_changes(
        rounds in proptest::collection::vec(proptest::collection::vec(Edit::any(), 0..12), 1..5),
    ) {
        let (source, _copy, mut mirror) = pair();
        for edits in rounds {
            let apply = || edits.iter().for_each(|edit| drop(edit.apply(source.path())));
            std::thread::scope(|scope| {
                scope.spawn(|| (0..10).for_each(|_| apply()));
                mirror.pass(&File::open(source.path()).unwrap().into(), None, None).unwrap();
            });
            check(&mut mirror, source.path());
        }
    }
}

#[test]
fn settled_files_are_skipped_only_until_they_change() {
    let (source, copy, mut mirror) = pair();
    let path = |name: &str| source.path().join(name);
    for name in ["one", "two"] {
        fs::create_dir(path(name)).unwrap();
        fs::write(path(name).join("file"), name).unwrap();
    }
    fs::write(path("same"), "same").unwrap();
    fs::write(path("large"), vec![1; 9 << 20]).unwrap();
    let large = File::options().write(true).open(path("large")).unwrap();
    let_settle(&large);
    mirror.update(source.path()).unwrap();
    let fingerprint = check(&mut mirror, source.path());
    let changed_at = || {
        fs::metadata(copy.path().join("same"))
            .map(|it| (it.ctime(), it.ctime_nsec()))
            .unwrap()
    };
    let before = changed_at();

    let modified = large.metadata().unwrap().modified().unwrap();
    large.write_all_at(b"x", 8 << 20).unwrap();
    large.set_modified(modified).unwrap();
    assert!(!fingerprint.matches(source.path()).unwrap());
    // The files keep their change times.
    for (from, to) in [("one", "three"), ("two", "one")] {
        fs::rename(path(from), path(to)).unwrap();
    }
    check(&mut mirror, source.path());
    assert_eq!(changed_at(), before);
}

#[test]
fn symlinks_are_never_followed() {
    let ((source, _copy, mut mirror), outside) = (pair(), tempfile::tempdir().unwrap());
    let (link, before) = (source.path().join("link"), listing(outside.path()));
    symlink(outside.path(), &link).unwrap();
    lchown(&link, Some(70), Some(71)).unwrap();
    check(&mut mirror, source.path());
    fs::remove_file(&link).unwrap();
    fs::create_dir(&link).unwrap();
    nix::unistd::mkfifo(&link.join("fifo"), PRIVATE).unwrap();
    check(&mut mirror, source.path());
    assert_eq!(listing(outside.path()), before);
}
