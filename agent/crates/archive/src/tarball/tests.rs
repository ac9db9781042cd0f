use proptest::collection::vec;
use proptest::sample::select;
use proptest::test_runner::Config as ProptestConfig;
use tar::{Builder, EntryType, Header};

use super::*;

fn read(bytes: &[u8]) -> Result<Vec<String>, TarError> {
    let mut archive = Tarball::new(bytes);
    let mut lines = Vec::new();
    while let Some(entry) = archive.next_entry()? {
        let mut content = String::new();
        archive
            .read_to_string(&mut content)
            .map_err(TarError::Read)?;
        lines.push(format!(
            "{} {:?} {content}",
            String::from_utf8_lossy(&entry.name),
            entry.kind
        ));
    }
    Ok(lines)
}

fn file(name: &str, content: &str) -> Header {
    let mut header = Header::new_ustar();
    header.set_path(name).unwrap();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_cksum();
    header
}

/// Builds an archive with PAX records before its only file.
fn with_pax(records: &[(&str, &str)], header: &Header, content: &str) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    builder
        .append_pax_extensions(records.iter().map(|(key, value)| (*key, value.as_bytes())))
        .unwrap();
    builder.append(header, content.as_bytes()).unwrap();
    builder.into_inner().unwrap()
}

#[test]
fn long_names_of_both_kinds_are_read() {
    let long = "a/".repeat(150) + "x";
    let mut builder = Builder::new(Vec::new());
    let mut header = file("short", "1");
    builder.append_data(&mut header, &long, &b"1"[..]).unwrap();
    let expected = format!("{long} File {{ size: 1 }} 1");
    assert_eq!(
        read(&builder.into_inner().unwrap()).unwrap(),
        std::slice::from_ref(&expected)
    );
    assert_eq!(
        read(&with_pax(&[("path", &long)], &file("short", "1"), "1")).unwrap(),
        [expected]
    );
}

#[test]
fn pax_size_also_determines_the_next_header() {
    // A reader that uses the size in the header would find a hidden archive in the content.
    let hidden = with_pax(&[], &file("hidden", "1"), "1");
    let content = String::from_utf8(
        hidden
            .into_iter()
            .map(|b| if b > 127 { b'?' } else { b })
            .collect(),
    )
    .unwrap();
    let mut header = file("outer", "");
    header.set_cksum();
    let mut bytes = with_pax(&[("size", &content.len().to_string())], &header, "");
    bytes.truncate(bytes.len() - 1024);
    bytes.extend(content.as_bytes());
    let names: Vec<_> = read(&bytes)
        .unwrap()
        .iter()
        .map(|l| l.split(' ').next().unwrap().to_owned())
        .collect();
    assert_eq!(names, ["outer"]);
}

#[test]
fn ambiguous_entries_are_refused() {
    let error = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
    let sparse = with_pax(&[("GNU.sparse.major", "2")], &file("f", ""), "");
    assert!(error(&sparse).contains("`f` has sparse content in an unknown format"));
    let nul = with_pax(&[("path", "a\0b")], &file("f", ""), "");
    assert!(error(&nul).ends_with("a name contains a NUL character"));
    let mut link = file("f", "1");
    link.set_entry_type(EntryType::Symlink);
    link.set_cksum();
    assert!(
        error(&with_pax(&[], &link, "1"))
            .ends_with("it has a size, although its type has no content")
    );
    let long = with_pax(&[("path", &"x".repeat(5_000))], &file("f", ""), "");
    assert!(error(&long).ends_with("longer than allowed"));
    let signed = with_pax(&[("size", "+5")], &file("f", ""), "");
    assert!(error(&signed).starts_with("the archive has a damaged header"));
}

#[test]
fn damaged_archives_are_refused() {
    let good = with_pax(&[], &file("f", "content"), "content");
    let twice = [&good[..1024], &good].concat();
    assert_eq!(read(&twice).unwrap().len(), 2);
    let mut flipped = twice.clone();
    flipped[1027] ^= 1;
    for (damaged, expected) in [
        (&flipped[..], "the archive has a damaged header after `f`"),
        (&twice[..1300], "the archive ends in the middle of `f`"),
        (&b"a short text"[..], "this is not a tar archive"),
        (&[b'x'; 2000][..], "this is not a tar archive"),
    ] {
        assert_eq!(read(damaged).unwrap_err().to_string(), expected);
    }
    for end in [1, 511, 513, 518] {
        assert!(read(&good[..end]).is_err(), "{end}");
    }
    let mut bomb = Header::new_gnu();
    bomb.set_entry_type(EntryType::GNULongName);
    bomb.set_size(1 << 40);
    bomb.set_cksum();
    assert!(matches!(
        read(bomb.as_bytes()),
        Err(TarError::TooLong { .. })
    ));
}

/// Strings that are numbers, nearly numbers, or sparse maps.
const VALUES: &[&str] = &[
    "",
    "0",
    "1",
    "20",
    "+5",
    "-1",
    "x",
    "1.5",
    "a/b",
    "../c",
    "0,4,12,3",
    "0,4,",
    "18446744073709551615",
    "99999999999999999999999",
];
const KEYS: &[&str] = &[
    "path",
    "linkpath",
    "size",
    "uid",
    "mtime",
    "SCHILY.xattr.user.x",
    "GNU.sparse.major",
    "GNU.sparse.minor",
    "GNU.sparse.name",
    "GNU.sparse.realsize",
    "GNU.sparse.size",
    "GNU.sparse.map",
    "GNU.sparse.offset",
    "GNU.sparse.numbytes",
];

proptest::proptest! {
    #![proptest_config(ProptestConfig { cases: 2048, failure_persistence: None, ..ProptestConfig::default() })]

    /// The checksums are valid. Otherwise the reader would reject nearly all archives immediately.
    #[test]
    fn no_archive_breaks_the_reader(
        entries in vec((vec((select(KEYS), select(VALUES)), 0..5), select(&b"\x00012345679xgLKSV"[..]), 0_u64..1100, "[0-9,\n]{0,40}"), 1..5),
        length in 0_usize..10_000,
    ) {
        let mut bytes = Vec::new();
        for (records, kind, size, content) in &entries {
            let mut header = Header::new_gnu();
            header.set_path("f").unwrap();
            header.set_entry_type(EntryType::new(*kind));
            header.set_size(*size);
            header.set_cksum();
            let entry = with_pax(records, &header, content);
            // Omit the end-of-archive marker.
            bytes.extend(&entry[..entry.len() - 1024]);
        }
        bytes.truncate(length);
        let mut archive = Tarball::new(&bytes[..]);
        let mut count = 0;
        while let Ok(Some(_)) = archive.next_entry() {
            // A sparse file may be larger than any disk.
            let _ = io::copy(&mut archive.by_ref().take(1 << 16), &mut io::sink());
            count += 1;
        }
        proptest::prop_assert!(count <= bytes.len() / BLOCK);
    }
}

/// Reads a 20-byte file with `abcd` at the start and `xyz` at offset 12. `map` holds its PAX
/// records.
fn sparse(map: &str, content: &str) -> Result<Vec<String>, TarError> {
    let records: Vec<(&str, &str)> = map
        .split_whitespace()
        .map(|record| record.split_once('=').unwrap())
        .collect();
    read(&with_pax(
        &records,
        &file("GNUSparseFile.7/f", content),
        content,
    ))
}

#[test]
fn a_part_of_a_sparse_file_may_take_several_reads() {
    let part = "x".repeat(200_000);
    let records = [
        ("GNU.sparse.size", "200007"),
        ("GNU.sparse.map", "7,200000"),
    ];
    let archive = with_pax(&records, &file("f", &part), &part);
    let mut archive = Tarball::new(archive.as_slice());
    archive.next_entry().unwrap();
    let mut copy = tempfile::NamedTempFile::new().unwrap();
    archive.copy_content(copy.as_file_mut()).unwrap();
    assert!(std::fs::read_to_string(copy.path()).unwrap() == "\0".repeat(7) + &part);
}

#[test]
fn sparse_files_are_read_in_all_four_forms() {
    let expected = "f File { size: 20 } abcd\0\0\0\0\0\0\0\0xyz\0\0\0\0\0";
    let check = |map: &str, content: &str| {
        let map = format!("GNU.sparse.name=f {map}");
        assert_eq!(sparse(&map, content).unwrap(), [expected], "{map}");
    };
    check(
        "GNU.sparse.size=20 GNU.sparse.offset=0 GNU.sparse.numbytes=4 GNU.sparse.offset=12 GNU.sparse.numbytes=3",
        "abcdxyz",
    );
    check("GNU.sparse.size=20 GNU.sparse.map=0,4,12,3", "abcdxyz");
    let front = format!("{:\0<512}abcdxyz", "3\n0\n4\n12\n3\n20\n0\n");
    check(
        "GNU.sparse.major=1 GNU.sparse.minor=0 GNU.sparse.realsize=20",
        &front,
    );

    let mut old = Header::new_gnu();
    old.set_path("f").unwrap();
    old.set_entry_type(EntryType::GNUSparse);
    old.set_size(7);
    old.set_mode(0o644);
    let gnu = old.as_gnu_mut().unwrap();
    gnu.realsize.copy_from_slice(b"00000000024\0");
    for (part, [offset, length]) in gnu.sparse.iter_mut().zip([[0, 4], [12, 3]]) {
        part.offset
            .copy_from_slice(format!("{offset:011o}\0").as_bytes());
        part.numbytes
            .copy_from_slice(format!("{length:011o}\0").as_bytes());
    }
    old.set_cksum();
    assert_eq!(read(&with_pax(&[], &old, "abcdxyz")).unwrap(), [expected]);
}

#[test]
fn a_map_that_does_not_fit_its_file_is_refused() {
    for map in [
        "0,4,2,3",
        "0,4,12",
        "0,4,12,4",
        "0,4,18,3",
        "0,18446744073709551615,3,9",
        "",
    ] {
        let map = format!("GNU.sparse.size=20 GNU.sparse.map={map}");
        assert!(
            matches!(sparse(&map, "abcdxyz"), Err(TarError::Header { .. })),
            "{map}"
        );
    }
    for front in ["", "9999999999999999999\n", "x\n", "2\n0\n7\n"] {
        let content = format!("{front:\0<512}abcdxyz");
        let map = "GNU.sparse.major=1 GNU.sparse.realsize=20";
        assert!(sparse(map, &content).is_err(), "{front}");
    }
}
