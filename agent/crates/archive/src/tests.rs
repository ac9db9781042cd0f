use std::fs;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::time::{Duration, UNIX_EPOCH};

use super::Root;
use super::decompress::decompress;
use super::pack::{EntryNames, MountContents, pack, pack_exactly};
use super::path::ContainerPath;
use super::tarball::Tarball;
use super::unpack::{unpack, unpack_exactly};

/// `cap_net_raw+ep`, revision 2: see capabilities(7).
const CAPABILITY: [u8; 20] = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

#[test]
fn export_and_cp_keep_file_capabilities() {
    let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let long = "n".repeat(120);
    fs::write(source.path().join(&long), "program").unwrap();
    fs::write(source.path().join("plain"), "text").unwrap();
    xattr::set(
        source.path().join(&long),
        "security.capability",
        &CAPABILITY,
    )
    .unwrap();
    let (path, mut archive) = (ContainerPath::new("/."), Vec::new());
    let root = Root::of_host(source.path()).unwrap();
    pack(
        &root,
        &path,
        EntryNames::Relative,
        MountContents::Excluded,
        &mut archive,
    )
    .unwrap();
    let root = Root::of_host(target.path()).unwrap();
    unpack(&root, &ContainerPath::new("/"), archive.as_slice()).unwrap();
    let capability =
        |name: &str| xattr::get(target.path().join(name), "security.capability").unwrap();
    assert_eq!(capability(&long).as_deref(), Some(&CAPABILITY[..]));
    assert_eq!(capability("plain"), None);
}

#[test]
fn an_exact_archive_restores_owners_modes_attributes_times_links_and_holes() {
    let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let from = |name: &str| source.path().join(name);
    let time = UNIX_EPOCH + Duration::from_nanos(1_700_000_000_123_456_789);
    let long = "n".repeat(120);
    fs::create_dir(from("private")).unwrap();
    fs::write(from("private/program"), "text").unwrap();
    chown(from("private/program"), Some(70), Some(71)).unwrap();
    fs::set_permissions(from("private/program"), fs::Permissions::from_mode(0o4711)).unwrap();
    xattr::set(from("private/program"), "security.capability", &CAPABILITY).unwrap();
    fs::hard_link(from("private/program"), from(&long)).unwrap();
    symlink("private/program", from("link")).unwrap();
    let mut sparse = fs::File::create(from("sparse")).unwrap();
    sparse.write_all(b"begin").unwrap();
    sparse.seek(SeekFrom::Start(64 << 20)).unwrap();
    sparse.write_all(b"middle").unwrap();
    sparse.set_len(128 << 20).unwrap();
    sparse.set_modified(time).unwrap();
    xattr::set(from("private"), "trusted.overlay.opaque", b"y").unwrap();
    let before_1970 = UNIX_EPOCH - Duration::from_millis(86_400_250);
    let old = fs::File::create(from("old")).unwrap();
    old.set_modified(before_1970).unwrap();
    chown(source.path(), Some(999), Some(998)).unwrap();
    fs::set_permissions(source.path(), fs::Permissions::from_mode(0o750)).unwrap();

    let mut archive = Vec::new();
    pack_exactly(&Root::of_host(source.path()).unwrap(), ".", &mut archive).unwrap();
    assert!(archive.len() < 1 << 20, "{} bytes", archive.len());
    for entry in tar::Archive::new(archive.as_slice())
        .entries()
        .unwrap()
        .raw(true)
    {
        // After GNU's own headers, GNU tar would not find the sparse file's map.
        assert!(entry.unwrap().header().as_ustar().is_some());
    }
    let root = Root::of_host(target.path()).unwrap();
    unpack_exactly(&root, Tarball::new(archive.as_slice())).unwrap();

    let to = |name: &str| target.path().join(name);
    let own = fs::metadata(target.path()).unwrap();
    assert_eq!(
        (own.uid(), own.gid(), own.mode() & 0o7777),
        (999, 998, 0o750)
    );
    let program = fs::metadata(to(&long)).unwrap();
    assert_eq!((program.uid(), program.gid(), program.nlink()), (70, 71, 2));
    assert_eq!(program.mode() & 0o7777, 0o4711);
    let capability = xattr::get(to("private/program"), "security.capability").unwrap();
    assert_eq!(capability.as_deref(), Some(&CAPABILITY[..]));
    assert_eq!(fs::read_to_string(to("link")).unwrap(), "text");
    let opaque = xattr::get(to("private"), "trusted.overlay.opaque").unwrap();
    assert_eq!(opaque.as_deref(), Some(&b"y"[..]));
    let old = fs::metadata(to("old")).unwrap();
    assert_eq!(old.modified().unwrap(), before_1970);
    let sparse = fs::metadata(to("sparse")).unwrap();
    assert_eq!(sparse.len(), 128 << 20);
    assert!(
        sparse.blocks() * 512 < 1 << 20,
        "{} blocks",
        sparse.blocks()
    );
    assert_eq!(sparse.modified().unwrap(), time);
    assert!(fs::read(from("sparse")).unwrap() == fs::read(to("sparse")).unwrap());
}

#[test]
fn an_exact_copy_keeps_any_attribute_name_and_the_links_of_special_files() {
    let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let from = |name: &str| source.path().join(name);
    let names = ["user.a=b", "user.%3D", "user.100%"];
    fs::write(from("file"), "").unwrap();
    for name in names {
        xattr::set(from("file"), name, name.as_bytes()).unwrap();
    }
    nix::unistd::mkfifo(&from("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    // Version 2, then tag, permissions and id: the owner, user 70, the group, the mask, others. See acl(5).
    let entries = [
        (1u16, u32::MAX),
        (2, 70),
        (4, u32::MAX),
        (16, u32::MAX),
        (32, u32::MAX),
    ];
    let entries =
        entries.map(|(tag, id)| [&tag.to_le_bytes()[..], &[6, 0], &id.to_le_bytes()].concat());
    let acl = [vec![2, 0, 0, 0], entries.concat()].concat();
    xattr::set(from("fifo"), "system.posix_acl_access", &acl).unwrap();
    symlink("file", from("link")).unwrap();
    for name in ["fifo", "link"] {
        fs::hard_link(from(name), from(&format!("{name}2"))).unwrap();
    }

    let mut archive = Vec::new();
    pack_exactly(&Root::of_host(source.path()).unwrap(), ".", &mut archive).unwrap();
    let root = Root::of_host(target.path()).unwrap();
    unpack_exactly(&root, Tarball::new(archive.as_slice())).unwrap();

    let to = |name: &str| target.path().join(name);
    for name in names {
        assert_eq!(xattr::get(to("file"), name).unwrap(), Some(name.into()));
    }
    let restored = xattr::get(to("fifo"), "system.posix_acl_access").unwrap();
    assert_eq!(restored, Some(acl));
    for name in ["fifo", "link"] {
        assert_eq!(fs::symlink_metadata(to(name)).unwrap().nlink(), 2, "{name}");
    }
}

#[test]
fn unpacking_verifies_the_checksum_after_the_end_marker() {
    let target = tempfile::tempdir().unwrap();
    let root = Root::of_host(target.path()).unwrap();
    let unpacks = |file: &[u8]| unpack(&root, &ContainerPath::new("/"), decompress(file).unwrap());
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&[0; 10240]).unwrap();
    let mut file = encoder.finish().unwrap();
    unpacks(&file).unwrap();
    let checksum = file.len() - 8;
    file[checksum] ^= 1;
    assert!(unpacks(&file).is_err());
}
