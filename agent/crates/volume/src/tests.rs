//! Each test has its own mount namespace.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use super::*;

/// Runs a test in a mount namespace, with a temporary directory.
fn in_namespace<F: Future<Output = ()>>(test: impl FnOnce(PathBuf) -> F + Send + 'static) {
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS).unwrap();
        mount(
            None::<&str>,
            "/",
            None::<&str>,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            None::<&str>,
        )
        .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(test(directory.path().to_owned()));
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

fn spec(name: &str, options: &[(&str, &str)]) -> VolumeSpec {
    let driver_opts = options
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    VolumeSpec {
        name: name.to_owned(),
        driver_opts,
        ..VolumeSpec::default()
    }
}

const NOW: Timestamp = Timestamp::from_nanos(7);

fn tree(root: &Path, files: &[(&str, &str)]) {
    for (path, content) in files {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

#[test]
fn a_volume_keeps_its_data_until_it_is_removed() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        fs::write(data.join("file"), "kept").unwrap();
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        volumes
            .ensure(&spec("data", &[]), Timestamp::from_nanos(8))
            .await
            .unwrap();
        assert_eq!(
            fs::read_to_string(volumes.attach("data", None).await.unwrap().join("file")).unwrap(),
            "kept"
        );
        assert_eq!(volumes.inspect("data").await.unwrap().created_at, NOW);
        assert_eq!(
            volumes.list().await.unwrap().keys().collect::<Vec<_>>(),
            ["data"]
        );
        volumes.remove("data").await.unwrap();
        volumes.remove("data").await.unwrap();
        assert!(matches!(
            volumes.inspect("data").await,
            Err(VolumeError::NotFound { .. })
        ));
        assert_eq!(fs::read_dir(root.join("volumes")).unwrap().count(), 0);
    });
}

#[test]
fn an_interrupted_removal_is_finished_at_the_next_start() {
    in_namespace(|root| async move {
        tree(&root, &[(".removing-data/_data/file", "x")]);
        Volumes::open(&root).unwrap();
        assert!(!root.join(".removing-data").exists());
    });
}

#[test]
fn a_removal_that_failed_half_way_can_be_repeated() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        tree(&root, &[(".removing-data/_data/file", "x")]);
        volumes.remove("data").await.unwrap();
        assert!(!root.join(".removing-data").exists());
    });
}

#[test]
fn invalid_names_drivers_and_changed_options_are_refused() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        for name in [
            "",
            ".",
            "..",
            "a/b",
            ".removing-x",
            "-x",
            "a b",
            &"x".repeat(250),
        ] {
            let created = volumes.ensure(&spec(name, &[]), NOW).await;
            assert!(
                matches!(created, Err(VolumeError::InvalidName { .. })),
                "{name:?}"
            );
        }
        volumes.remove("../volumes").await.unwrap_err();
        volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        let other = VolumeSpec {
            driver: "nfs".to_owned(),
            ..spec("data", &[])
        };
        assert!(matches!(
            volumes.ensure(&other, NOW).await,
            Err(VolumeError::OptionsDiffer { .. })
        ));
        let changed = spec("data", &[("type", "tmpfs"), ("device", "tmpfs")]);
        assert!(matches!(
            volumes.ensure(&changed, NOW).await,
            Err(VolumeError::OptionsDiffer { .. })
        ));
    });
}

#[test]
fn an_anonymous_volume_is_reused_and_inherited() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let (old, new) = (ContainerId::new("old"), ContainerId::new("new"));
        let name = volumes.anonymous(&old, "/data", None, NOW).await.unwrap();
        assert_eq!(
            volumes.anonymous(&old, "/data", None, NOW).await.unwrap(),
            name
        );
        assert_ne!(
            volumes.anonymous(&old, "/other", None, NOW).await.unwrap(),
            name
        );
        assert_eq!(
            volumes
                .anonymous(&new, "/data", Some(&old), NOW)
                .await
                .unwrap(),
            name
        );
        assert_eq!(
            volumes
                .anonymous(&new, "/data", Some(&old), NOW)
                .await
                .unwrap(),
            name
        );
        let owner = volumes.inspect(&name).await.unwrap().anonymous.unwrap();
        assert_eq!(owner.container, new);
        // An update fails, and the previous container runs again.
        let failed = ContainerId::new("failed");
        for (container, inherit) in [(&failed, Some(&new)), (&new, None)] {
            let taken = volumes.anonymous(container, "/data", inherit, NOW).await;
            assert_eq!(taken.unwrap(), name);
        }
    });
}

#[test]
fn a_container_from_a_backup_finds_its_anonymous_volume_after_several_updates() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let ids = ["v1", "v2", "v3", "v4"].map(ContainerId::new);
        let name = volumes.anonymous(&ids[0], "/data", None, NOW).await;
        for pair in ids.windows(2) {
            let taken = volumes.anonymous(&pair[1], "/data", Some(&pair[0]), NOW);
            taken.await.unwrap();
        }
        let found = volumes.anonymous(&ids[0], "/data", None, NOW).await;
        assert_eq!(found.unwrap(), name.unwrap());
    });
}

#[test]
fn an_anonymous_volume_that_was_mounted_by_its_name_is_inherited() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let [first, second, third] = ["first", "second", "third"].map(ContainerId::new);
        let made = volumes.anonymous(&first, "/data", None, NOW).await.unwrap();
        let data = volumes.ensure(&spec(&made, &[]), NOW).await.unwrap();
        let name = volumes.name_of(&data).unwrap();
        assert_eq!(name, made);
        assert_eq!(volumes.name_of(&data.join("below")), None);
        let mount = MountByName {
            container: second.clone(),
            target: "/data".into(),
        };
        assert!(volumes.record_mount(&name, mount).await.unwrap());
        let kept = volumes.anonymous(&first, "/data", None, NOW).await;
        assert_eq!(kept.unwrap(), name);
        for container in [&second, &third] {
            // Only the container that has mounted it gets it.
            let given = volumes.make_anonymous(&name, container, "/data", NOW).await;
            given.unwrap();
        }
        let owner = volumes.inspect(&name).await.unwrap().anonymous.unwrap();
        assert_eq!(owner.container, second);
        let inherited = volumes.anonymous(&third, "/data", Some(&second), NOW).await;
        assert_eq!(inherited.unwrap(), name);
    });
}

#[test]
fn driver_options_are_mounted_on_use_and_bound_data_survives_removal() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        tree(&root, &[("precious/file", "data")]);
        let device = root.join("precious");
        let bind = spec(
            "bound",
            &[
                ("type", "none"),
                ("o", "bind"),
                ("device", device.to_str().unwrap()),
            ],
        );
        volumes.ensure(&bind, NOW).await.unwrap();
        for _ in 0..2 {
            let data = volumes.attach("bound", None).await.unwrap();
            assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "data");
        }
        volumes.remove("bound").await.unwrap();
        assert_eq!(fs::read_to_string(device.join("file")).unwrap(), "data");

        let memory = spec(
            "memory",
            &[("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=1m")],
        );
        volumes.ensure(&memory, NOW).await.unwrap();
        let data = volumes.attach("memory", None).await.unwrap();
        fs::write(data.join("file"), "gone with the mount").unwrap();
        volumes.detach("memory").await.unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    });
}

#[test]
fn a_path_of_a_volume_can_be_attached_again() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let device = root.join("device");
        tree(&device, &[("file", "top"), ("sub/file", "below")]);
        let options = [
            ("type", "none"),
            ("o", "bind"),
            ("device", device.to_str().unwrap()),
        ];
        volumes.ensure(&spec("bound", &options), NOW).await.unwrap();
        for (subpath, expected) in [(None, "top"), (Some("sub"), "below")] {
            let path = volumes.attach("bound", subpath).await.unwrap();
            volumes.detach("bound").await.unwrap();
            assert!(!path.join("file").exists());
            volumes.reattach(&path).await.unwrap();
            assert_eq!(fs::read_to_string(path.join("file")).unwrap(), expected);
        }
        volumes.reattach(&device).await.unwrap();
        volumes.remove("bound").await.unwrap();
    });
}

#[test]
fn a_subpath_can_be_attached_again_after_the_data_is_replaced() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        tree(&data, &[("sub/file", "old")]);
        let path = volumes.attach("data", Some("sub")).await.unwrap();
        let unused = volumes.unused("data").await.unwrap();
        let staged = volumes.stage().await.unwrap();
        tree(&staged.data(), &[("sub/file", "new")]);
        staged.replace(unused, NOW).await.unwrap();
        volumes.reattach(&path).await.unwrap();
        assert_eq!(fs::read_to_string(path.join("file")).unwrap(), "new");
        volumes.remove("data").await.unwrap();
    });
}

#[test]
fn a_volume_in_use_is_not_removed() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let memory = spec("memory", &[("type", "tmpfs"), ("device", "tmpfs")]);
        volumes.ensure(&memory, NOW).await.unwrap();
        let data = volumes.attach("memory", None).await.unwrap();
        let open = fs::File::create(data.join("file")).unwrap();
        assert!(matches!(
            volumes.remove("memory").await,
            Err(VolumeError::Busy { .. })
        ));
        assert!(data.join("file").exists());
        drop(open);
        volumes.remove("memory").await.unwrap();
    });
}

#[test]
fn subpath_cannot_escape_the_volume() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        tree(&data, &[("a/b/file", "inside")]);
        symlink("a/b", data.join("within")).unwrap();
        symlink("/etc", data.join("absolute")).unwrap();
        symlink("../../..", data.join("upwards")).unwrap();
        for subpath in ["a/b", "/a/b/", "within"] {
            let mounted = volumes.attach("data", Some(subpath)).await.unwrap();
            assert_eq!(
                fs::read_to_string(mounted.join("file")).unwrap(),
                "inside",
                "{subpath}"
            );
        }
        for subpath in ["absolute", "upwards", "..", "a/../.."] {
            let attached = volumes.attach("data", Some(subpath)).await;
            assert!(
                matches!(attached, Err(VolumeError::SubpathOutside { .. })),
                "{subpath}"
            );
        }
        let missing = volumes.attach("data", Some("missing")).await;
        assert!(matches!(missing, Err(VolumeError::Subpath { .. })));
        volumes.remove("data").await.unwrap();
    });
}

#[test]
fn new_volume_is_populated_from_the_image() {
    in_namespace(|root| async move {
        let (lower, upper) = (root.join("lower"), root.join("upper"));
        tree(
            &lower,
            &[
                ("srv/www/index", "old"),
                ("srv/www/deep/file", "deep"),
                ("srv/www/deleted", "x"),
            ],
        );
        tree(&upper, &[("srv/www/index", "new")]);
        // A whiteout: the upper layer has deleted the file.
        let whiteout = upper.join("srv/www/deleted");
        nix::sys::stat::mknod(
            &whiteout,
            nix::sys::stat::SFlag::S_IFCHR,
            nix::sys::stat::Mode::empty(),
            0,
        )
        .unwrap();
        symlink("/etc/passwd", upper.join("srv/www/link")).unwrap();
        symlink("srv", upper.join("var")).unwrap();
        nix::unistd::mkfifo(&upper.join("srv/www/fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        chown(upper.join("srv/www/fifo"), Some(35), Some(36)).unwrap();
        // No umask allows this mode.
        let for_all = fs::Permissions::from_mode(0o2777);
        fs::set_permissions(upper.join("srv/www/fifo"), for_all).unwrap();
        fs::hard_link(lower.join("srv/www/deep/file"), lower.join("srv/www/same")).unwrap();
        xattr::set(upper.join("srv/www/index"), "user.kept", b"yes").unwrap();
        chown(upper.join("srv/www"), Some(33), Some(34)).unwrap();
        fs::set_permissions(upper.join("srv/www"), fs::Permissions::from_mode(0o750)).unwrap();
        fs::set_permissions(
            upper.join("srv/www/index"),
            fs::Permissions::from_mode(0o4755),
        )
        .unwrap();

        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        let layers = [upper, lower];
        // `/var` is a link in the image.
        volumes.populate("data", &layers, "/var/www").await.unwrap();
        assert_eq!(fs::read_to_string(data.join("index")).unwrap(), "new");
        assert_eq!(fs::read_to_string(data.join("deep/file")).unwrap(), "deep");
        let inode = |name| fs::metadata(data.join(name)).unwrap().ino();
        assert_eq!(inode("same"), inode("deep/file"));
        assert!(!data.join("deleted").exists());
        assert_eq!(
            fs::read_link(data.join("link")).unwrap(),
            Path::new("/etc/passwd")
        );
        let top = fs::metadata(&data).unwrap();
        assert_eq!((top.uid(), top.gid(), top.mode() & 0o7777), (33, 34, 0o750));
        let describe = |directory: &Path, name: &str| {
            let file = fs::symlink_metadata(directory.join(name)).unwrap();
            (file.mode(), file.uid(), file.modified().unwrap())
        };
        for name in [".", "index", "link", "fifo"] {
            let original = describe(&layers[0].join("srv/www"), name);
            assert_eq!(describe(&data, name), original, "{name}");
        }
        let kept = xattr::get(data.join("index"), "user.kept").unwrap();
        assert_eq!(kept.as_deref(), Some(&b"yes"[..]));
        assert_eq!(
            fs::metadata(data.join("index")).unwrap().mode() & 0o7777,
            0o4755
        );

        // A volume that is not empty stays as it is.
        fs::write(data.join("index"), "mine").unwrap();
        volumes.populate("data", &layers, "/srv/www").await.unwrap();
        assert_eq!(fs::read_to_string(data.join("index")).unwrap(), "mine");
        // No temporary files are left.
        let mut left: Vec<_> = fs::read_dir(root.join("volumes/data"))
            .unwrap()
            .flatten()
            .map(|entry| entry.file_name())
            .collect();
        left.sort();
        assert_eq!(left, ["_data", "volume.json", "volume.json.copy"]);
    });
}

#[test]
fn links_in_a_hostile_image_cannot_reach_the_host() {
    in_namespace(|root| async move {
        tree(&root, &[("host/secret", "secret")]);
        let layer = root.join("layer");
        fs::create_dir(&layer).unwrap();
        symlink(root.join("host"), layer.join("absolute")).unwrap();
        symlink("../host", layer.join("relative")).unwrap();
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        for (number, target) in ["/absolute", "/relative", "/../host", "/missing"]
            .iter()
            .enumerate()
        {
            let name = format!("data{number}");
            let data = volumes.ensure(&spec(&name, &[]), NOW).await.unwrap();
            volumes
                .populate(&name, std::slice::from_ref(&layer), target)
                .await
                .unwrap();
            assert_eq!(fs::read_dir(data).unwrap().count(), 0, "{target}");
        }
    });
}

#[test]
fn an_interrupted_copy_starts_from_the_beginning() {
    in_namespace(|root| async move {
        let layer = root.join("layer");
        tree(&layer, &[("srv/a", "whole"), ("srv/b", "whole")]);
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        // Another node that mounts the same directory was interrupted too.
        tree(
            &data,
            &[(".populating-7/a", "hal"), (".populating-8/a", "h")],
        );
        volumes.populate("data", &[layer], "/srv").await.unwrap();
        assert_eq!(fs::read_to_string(data.join("a")).unwrap(), "whole");
        assert_eq!(fs::read_to_string(data.join("b")).unwrap(), "whole");
    });
}

fn names(directory: &Path) -> Vec<String> {
    let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
    let mut names: Vec<String> = fs::read_dir(directory).unwrap().map(name).collect();
    names.sort();
    names
}

#[test]
fn data_written_after_a_failed_copy_is_kept() {
    in_namespace(|root| async move {
        let layers = [root.join("layer")];
        tree(&layers[0], &[("srv/large", &"x".repeat(1 << 20))]);
        let volumes = Volumes::open(&root.join("volumes")).unwrap();
        let small = [("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=64k")];
        volumes.ensure(&spec("data", &small), NOW).await.unwrap();
        let data = volumes.attach("data", None).await.unwrap();
        volumes.populate("data", &layers, "/srv").await.unwrap_err();
        assert_eq!(names(&data), [""; 0]);

        // A container with `nocopy` uses the volume.
        tree(&data, &[("rows", "precious")]);
        volumes.populate("data", &layers, "/srv").await.unwrap();
        assert_eq!(names(&data), ["rows"]);
        volumes.remove("data").await.unwrap();
    });
}

#[test]
fn an_interrupted_move_is_finished_and_replaces_nothing() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        let files = [
            (".populated-7/a", "image"),
            (".populated-7/b/c", "image"),
            (".populating-8/a", "another node's"),
            ("a", "precious"),
        ];
        tree(&data, &files);
        chown(data.join(".populated-7"), Some(33), None).unwrap();
        volumes.populate("data", &[], "/srv").await.unwrap();
        assert_eq!(names(&data), [".populating-8", "a", "b"]);
        assert_eq!(fs::read_to_string(data.join("a")).unwrap(), "precious");
        assert_eq!(fs::metadata(&data).unwrap().uid(), 33);
    });
}

#[test]
fn a_damaged_record_affects_neither_the_data_nor_other_volumes() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let tmpfs = spec("mounted", &[("type", "tmpfs"), ("device", "tmpfs")]);
        volumes.ensure(&tmpfs, NOW).await.unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        fs::write(data.join("file"), "kept").unwrap();
        let damage = |name: &str| {
            for name in [name, &format!("{name}.copy")] {
                fs::write(root.join("data").join(name), "{\"spec\"").unwrap();
            }
        };
        // The copy is enough.
        fs::write(root.join("data/volume.json"), "").unwrap();
        let volumes = Volumes::open(&root).unwrap();
        assert_eq!(volumes.inspect("data").await.unwrap().created_at, NOW);
        fs::remove_file(root.join("data/volume.json")).unwrap();
        volumes.attach("data", None).await.unwrap();
        assert_eq!(volumes.inspect("data").await.unwrap().created_at, NOW);

        damage("volume.json");
        let volumes = Volumes::open(&root).unwrap();
        let all = volumes.list().await.unwrap();
        assert_eq!(
            (all["data"].is_none(), all["mounted"].is_some()),
            (true, true)
        );
        // With driver options the data could be on another host: the volume must not be used without them.
        let refused = volumes.attach("data", None).await.unwrap_err().to_string();
        assert!(refused.contains("its data is kept"), "{refused}");
        volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        let data = volumes.attach("data", None).await.unwrap();
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "kept");

        damage("volume.json");
        volumes.remove("data").await.unwrap();
        assert!(!root.join("data").exists());
    });
}

#[test]
fn a_copy_never_replaces_data_that_a_container_has_started_with() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        let inode = || fs::metadata(&data).unwrap().ino();
        let unused = volumes.unused("data").await.unwrap();
        let staged = volumes.stage().await.unwrap();
        volumes.attach("data", None).await.unwrap();
        let mounted = inode();
        let late = staged.replace(unused, NOW).await;
        assert!(matches!(late, Err(VolumeError::UsedMeanwhile { .. })));
        assert_eq!(inode(), mounted);
    });
}

/// A snapshot can reach a node after the volume has left it, and while the volume is coming back.
#[test]
fn a_request_for_a_missing_volume_does_not_fail_its_arrival() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let unused = volumes.unused("data").await.unwrap();
        let staged = volumes.stage().await.unwrap();
        let late = volumes.attach_for_reading("data").await;
        assert!(matches!(late, Err(VolumeError::NotFound { .. })));
        staged.replace(unused, NOW).await.unwrap();
    });
}

#[test]
fn a_copy_replaces_the_data_when_it_is_complete_and_is_deleted_otherwise() {
    in_namespace(|root| async move {
        let volumes = Volumes::open(&root).unwrap();
        let data = volumes.ensure(&spec("data", &[]), NOW).await.unwrap();
        fs::write(data.join("file"), "old").unwrap();
        let staged = volumes.stage().await.unwrap();
        fs::write(staged.data().join("file"), "half").unwrap();
        drop(staged);
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "old");
        let staged = volumes.stage().await.unwrap();
        fs::write(staged.data().join("file"), "new").unwrap();
        let unused = volumes.unused("data").await.unwrap();
        staged.replace(unused, NOW).await.unwrap();
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "new");

        let restored = volumes.stage().await.unwrap();
        fs::write(restored.data().join("file"), "restored").unwrap();
        restored.keep_for_restart("other", NOW).await.unwrap();
        assert!(!volumes.list().await.unwrap().contains_key("other"));
        // The process dies while it makes another copy.
        let unfinished = volumes.stage().await.unwrap();
        let path = unfinished.data();
        std::mem::forget(unfinished);
        install_restored(&root).unwrap();
        let volumes = Volumes::open(&root).unwrap();
        assert!(!path.exists());
        assert!(volumes.list().await.unwrap().contains_key("other"));
        let file = volumes.data_path("other").join("file");
        assert_eq!(fs::read_to_string(file).unwrap(), "restored");
    });
}
