//! Runs the installed restic on a repository in a temporary directory.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;
use wharfie_model::time::Timestamp;

use super::*;

struct Repository {
    directory: TempDir,
    restic: Restic,
}

impl Repository {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("data")).unwrap();
        let access = RepositoryAccess {
            location: Secret::new(directory.path().join("repository").to_str().unwrap()),
            password: Secret::new("passphrase"),
            key: None,
            environment: [].into(),
            node: None,
        };
        let restic = Restic::new(access, None);
        restic.open_or_create().await.unwrap();
        Self { directory, restic }
    }

    async fn back_up(&self, word: &str, parent: Option<&Snapshot>) -> Snapshot {
        let directory = self.directory.path();
        fs::write(directory.join("data/word"), word).unwrap();
        let snapshot = Snapshot {
            id: String::new(),
            at: wharfie_sys::clock::wall_time(),
            node: "node".into(),
            contents: [("data".into(), Timestamp::from_nanos(7))].into(),
            cluster: "0123456789ab".into(),
            sizes: [("data".into(), 3)].into(),
        };
        let (parent, lock) = (
            parent.map(|it| it.id.as_str()),
            tempfile::tempfile().unwrap(),
        );
        self.restic
            .back_up(snapshot, parent, directory, &lock)
            .await
            .unwrap()
    }

    fn files(&self, kind: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.directory.path().join("repository").join(kind));
        let paths = entries.unwrap().map(|it| it.unwrap().path());
        // restic gives a file its final name once it is complete.
        paths
            .filter(|it| !it.to_str().unwrap().contains("-tmp-"))
            .collect()
    }

    fn file_of(&self, snapshot: &Snapshot) -> PathBuf {
        let mut files = self.files("snapshots").into_iter();
        files
            .find(|it| it.to_str().unwrap().contains(&snapshot.id))
            .unwrap()
    }

    async fn wait_for_locks(&self, count: usize) {
        let wait = async {
            while self.files("locks").len() < count {
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), wait)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn damage_is_named_and_does_not_end_the_backups() {
    let repository = Repository::new().await;
    let restic = &repository.restic;
    let old = repository.back_up("old", None).await;
    let new = repository.back_up("new", Some(&old)).await;
    fs::write(repository.file_of(&new), "truncated").unwrap();
    let next = repository.back_up("next", Some(&new)).await;
    let list = restic.snapshots().await.unwrap();
    assert_eq!(list.snapshots, [old.clone(), next]);
    assert_eq!(list.unreadable, [new.id.as_str()]);
    restic.forget(&[&new.id]).await.unwrap_err();

    restic.verify(&old.id, "data").await.unwrap();
    for directory in repository.files("data") {
        fs::remove_dir_all(directory).unwrap();
    }
    let error = restic.verify(&old.id, "data").await.unwrap_err();
    assert!(matches!(error, ResticError::Missing(_)), "{error}");
}

#[tokio::test]
async fn only_the_locks_of_own_dead_processes_are_removed() {
    let repository = Repository::new().await;
    let (restic, upload) = (&repository.restic, ["backup", "--stdin"]);
    let mut own = lock_owner::name(restic.command(&upload))
        .unwrap()
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    repository.wait_for_locks(1).await;
    let own_lock = repository.files("locks");

    // A machine with this host name, whose restic has a PID that does not exist here.
    let script = "echo $(($(cat /proc/sys/kernel/pid_max) - 99)) >/proc/sys/kernel/ns_last_pid; restic --no-cache backup --stdin; exit $?";
    let (input, mut pipe) = std::io::pipe().unwrap();
    let mut clone = Command::new("unshare")
        .args(["--pid", "--fork", "--kill-child", "sh", "-ec", script])
        .env("RESTIC_REPOSITORY", restic.location())
        .env("RESTIC_PASSWORD", restic.access.password.reveal())
        .stdin(input)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    repository.wait_for_locks(2).await;
    own.kill().await.unwrap();

    restic.remove_stale_locks().await.unwrap();
    let left = repository.files("locks");
    assert!(left.len() == 1 && left != own_lock, "{left:?}");
    pipe.write_all(b"data").unwrap();
    drop(pipe);
    assert!(clone.wait().await.unwrap().success());
}

#[tokio::test]
async fn a_snapshot_that_the_storage_has_kept_is_reported() {
    let repository = Repository::new().await;
    let snapshot = repository.back_up("old", None).await;
    // Like restic 0.18 after the storage has refused, this one exits with 0.
    let directory = repository.directory.path().join("bin");
    let script = "#!/bin/sh\n[ \"$2\" = forget ] || PATH=${PATH#*:} exec restic \"$@\"\n";
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("restic"), script).unwrap();
    fs::set_permissions(directory.join("restic"), fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap());
    let mut refused = repository.restic.clone();
    (refused.access.environment).insert("PATH".to_owned(), Secret::new(path));

    let error = refused.forget(&[&snapshot.id]).await.unwrap_err();
    assert!(matches!(error, ResticError::NotDeleted(_)), "{error}");
    repository.restic.forget(&[&snapshot.id]).await.unwrap();
}
