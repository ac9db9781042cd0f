//! restic parses what any node can write, so it must not reach the node's own files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::{FILE, WORD, save};
use crate::support::storage::Storage;
use crate::support::{Host, binary};

#[test]
fn restic_sees_only_the_files_that_it_works_on() {
    let (storage, host) = (Storage::new(), Host::new());
    let (repository, passphrase) = (storage.path("repository"), storage.path("passphrase"));
    let (key, live) = (
        host.path("data/node.key"),
        host.path("data/volumes/app_data"),
    );
    let restic = host.shell("command -v restic").succeeds().stdout;
    let wrapper = format!(
        r#"#!/bin/sh
for path in {} {} {passphrase}; do
    if test -e $path; then echo "restic can reach $path" >&2; exit 1; fi
done
touch {repository}/written-by-$2 2>/dev/null
exec {} "$@"
"#,
        key.display(),
        live.display(),
        restic.trim()
    );
    let (directory, program) = (storage.path("files"), storage.path("files/restic"));
    fs::write(&program, wrapper).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("PATH={directory}:{}", std::env::var("PATH").unwrap());
    host.wharfie(&format!(
        "repository set -e {path} --passphrase-file {passphrase} {repository}"
    ))
    .succeeds();
    host.compose("app", FILE, "up -d").succeeds();
    assert!(key.exists() && live.exists());

    // It still reads and creates any file.
    let inside = |line: &str| host.shell(&format!("cd {}/_data && {line}", live.display()));
    inside("mknod null c 1 3 && cp /bin/true program && chown 7:8 program && chmod 0 program && setcap cap_net_raw=p program && setfattr -n trusted.a -v b program").succeeds();
    let describe = "stat -c '%n %F %a %u:%g %t,%T' null program && getfattr -d -m - program";
    let before = inside(describe).succeeds().says("trusted.a").stdout;
    save(&host);
    host.wharfie("volume restore --at latest -y app_data app_log")
        .succeeds();
    host.wharfie(WORD).says("saved");
    assert_eq!(inside(describe).stdout, before);
    (host.shell(&format!("ls {repository}")))
        .says("written-by-backup")
        .never_says("written-by-restore")
        .never_says("written-by-snapshots");

    // The repository was copied by another user, and is given by a relative path.
    host.shell(&format!(
        "cd {repository}/.. && chown 7 repository && {} cluster restore --verify --repository repository --passphrase-file passphrase",
        binary()
    ))
    .succeeds();
    host.wharfie("-p app down -v").succeeds();
}
