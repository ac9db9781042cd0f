use super::*;

fn entry(index: u64, data: &str) -> Entry {
    Entry {
        index,
        term: 1,
        kind: EntryKind::Batch,
        data: Bytes::copy_from_slice(data.as_bytes()),
    }
}

/// Creates a log with one frame per string. Also returns the frames' offsets.
fn log(dir: &Path, texts: &[&str]) -> (PathBuf, Vec<u64>) {
    let path = dir.join("wal");
    let (mut wal, _) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
    let mut offsets = Vec::new();
    for (number, text) in texts.iter().enumerate() {
        offsets.push(wal.length);
        wal.append_entry(&entry(number as u64 + 1, text));
        wal.sync().unwrap();
    }
    (path, offsets)
}

fn texts(records: &Records) -> Vec<String> {
    let text = |entry: &Entry| String::from_utf8_lossy(&entry.data).into_owned();
    records.entries.iter().map(text).collect()
}

#[test]
fn reads_what_was_written() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = log(dir.path(), &["one", "two"]);
    let (mut wal, records) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
    assert_eq!(texts(&records), ["one", "two"]);
    let vote = HardState {
        term: 7,
        candidate: 1,
        commit: 2,
    };
    wal.append_vote(&vote);
    wal.append_entry(&entry(2, "another two"));
    wal.sync().unwrap();
    let (_, records) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
    assert_eq!(texts(&records), ["one", "another two"]);
    assert_eq!(records.vote, Some(vote));
}

#[test]
fn truncates_a_torn_frame_wherever_it_is_torn() {
    let dir = tempfile::tempdir().unwrap();
    let (path, offsets) = log(dir.path(), &["one", "two", "three"]);
    let whole = fs::read(&path).unwrap();
    let last = usize::try_from(offsets[2]).unwrap();
    for length in last..whole.len() {
        fs::write(&path, &whole[..length]).unwrap();
        let (mut wal, records) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
        assert_eq!(texts(&records), ["one", "two"], "{length}");
        wal.append_entry(&entry(3, "again"));
        wal.sync().unwrap();
        let (_, records) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
        assert_eq!(texts(&records), ["one", "two", "again"], "{length}");
    }
}

#[test]
fn unwritten_sectors_are_a_torn_frame() {
    let dir = tempfile::tempdir().unwrap();
    let long = "x".repeat(4000);
    let (path, offsets) = log(dir.path(), &["one", &long]);
    let mut bytes = fs::read(&path).unwrap();
    bytes[1024..1536].fill(0);
    fs::write(&path, &bytes).unwrap();
    let (wal, records) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
    assert_eq!(texts(&records), ["one"]);
    assert_eq!(wal.length, offsets[1]);
}

#[test]
fn a_hole_across_two_frames_is_not_a_torn_frame() {
    let dir = tempfile::tempdir().unwrap();
    let long = "x".repeat(600);
    let (path, offsets) = log(dir.path(), &[&long, &long]);
    assert!(offsets[0] < 500 && (512..1000).contains(&offsets[1]));
    let mut bytes = fs::read(&path).unwrap();
    bytes[512..1024].fill(0);
    fs::write(&path, &bytes).unwrap();
    let opened = Wal::open(&path, &NodeKey::for_tests());
    assert!(matches!(opened, Err(WalError::Damaged { .. })));
}

#[test]
fn the_initial_records_are_never_a_torn_frame() {
    let dir = tempfile::tempdir().unwrap();
    let (path, key) = (dir.path().join("wal"), NodeKey::for_tests());
    let (header, vote) = (LogHeader::default(), HardState::default());
    Wal::create(&path, &key, &header, &vote, &[entry(1, &"x".repeat(1500))]).unwrap();
    let whole = fs::read(&path).unwrap();
    let mut with_hole = whole.clone();
    with_hole[512..1024].fill(0);
    let truncated = (0..100).map(|length| &whole[..length]);
    for bytes in truncated.chain([with_hole.as_slice()]) {
        fs::write(&path, bytes).unwrap();
        let opened = Wal::open(&path, &key);
        assert!(
            matches!(opened, Err(WalError::Damaged { .. })),
            "{}",
            bytes.len()
        );
    }
}

#[test]
fn detects_every_flipped_bit() {
    let dir = tempfile::tempdir().unwrap();
    let (path, offsets) = log(dir.path(), &["one", "two", "three"]);
    let whole = fs::read(&path).unwrap();
    let last = usize::try_from(offsets[2]).unwrap();
    for bit in 0..whole.len() * 8 {
        let mut bytes = whole.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fs::write(&path, &bytes).unwrap();
        let byte = bit / 8;
        match Wal::open(&path, &NodeKey::for_tests()) {
            Err(WalError::Damaged { offset, .. }) => assert!(offset <= byte, "{bit}"),
            Err(other) => panic!("{other}"),
            // A longer length looks like a write that was not finished.
            Ok((_, records)) => {
                assert!(
                    (last..last + 4).contains(&byte),
                    "{bit}: {:?}",
                    texts(&records)
                );
            }
        }
    }
}

#[test]
fn a_new_log_has_only_the_given_records() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = log(dir.path(), &["one", "two"]);
    let mut wal = Wal::create(
        &path,
        &NodeKey::for_tests(),
        &LogHeader::default(),
        &HardState::default(),
        &[entry(2, "two")],
    )
    .unwrap();
    wal.append_entry(&entry(3, "three"));
    wal.sync().unwrap();
    let (_, records) = Wal::open(&path, &NodeKey::for_tests()).unwrap();
    assert_eq!(texts(&records), ["two", "three"]);
}

#[test]
fn the_log_cannot_be_read_without_the_key() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = log(dir.path(), &["the password is swordfish"]);
    let bytes = fs::read(&path).unwrap();
    assert!(!bytes.windows(9).any(|part| part == b"swordfish"));
    let other = tempfile::tempdir().unwrap();
    let stolen = Wal::open(&path, &NodeKey::open(other.path(), |_| true).unwrap());
    assert!(matches!(stolen, Err(WalError::Damaged { .. })));
}

#[test]
fn the_log_is_encrypted_and_plaintext_in_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = log(dir.path(), &["swordfish"]);
    let mut bytes = fs::read(&path).unwrap();
    assert!(!bytes.windows(9).any(|part| part == b"swordfish"));
    let mut plain = Vec::new();
    put_entry(&mut plain, &entry(2, "forged"));
    bytes.extend(frame(&plain).unwrap());
    fs::write(&path, bytes).unwrap();
    assert!(matches!(
        Wal::open(&path, &NodeKey::for_tests()),
        Err(WalError::Damaged { .. })
    ));
}
