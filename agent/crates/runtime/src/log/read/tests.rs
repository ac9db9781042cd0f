use std::fs;

use super::super::{LogTag, LogWriter, Stream};
use super::*;
use crate::LogFiles;

fn second(n: u64) -> Timestamp {
    Timestamp::from_nanos(n * 1_000_000_000)
}

fn writer(path: &Path, max_size: u64) -> LogWriter {
    LogWriter::open(
        path,
        &LogFiles {
            max_size,
            max_files: 200,
        },
    )
    .unwrap()
}

/// A [`LogEntry`] that outlives the reader's next chunk.
#[derive(Debug, PartialEq)]
struct OwnedEntry {
    at: Timestamp,
    stream: Stream,
    tag: LogTag,
    text: Vec<u8>,
}

async fn read_all(reader: &mut LogReader) -> Vec<OwnedEntry> {
    let mut all = Vec::new();
    while let Some(entries) = reader.next().await.unwrap() {
        assert!(entries.byte_len() > 0);
        all.extend(entries.map(|entry| {
            assert_eq!(entry.time, super::super::format_time(entry.at).as_bytes());
            OwnedEntry {
                at: entry.at,
                stream: entry.stream,
                tag: entry.tag,
                text: entry.text.to_vec(),
            }
        }));
    }
    all
}

/// Writes `lines`, one per second, and checks the entries that the query returns. The prefix `err:`
/// selects standard error, and a trailing `…` omits the line feed.
#[track_caller]
fn check(lines: &str, query: LogQuery, expected: &str) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    // The result must not depend on the number of files: first one file, then as many as possible.
    for max_size in [1 << 20, 1024] {
        let _ = fs::remove_dir_all(directory.path());
        fs::create_dir(directory.path()).unwrap();
        let mut writer = writer(&path, max_size);
        for (n, line) in lines.split_whitespace().enumerate() {
            let (stream, text) = match line.strip_prefix("err:") {
                Some(text) => (Stream::Stderr, text),
                None => (Stream::Stdout, line),
            };
            let padded = format!("{text}{}", " ".repeat(300));
            let text = match text.strip_suffix('…') {
                Some(text) => text.to_owned(),
                None => padded + "\n",
            };
            writer
                .write(stream, text.as_bytes(), second(n as u64))
                .unwrap();
        }
        writer.finish(second(99)).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let entries = runtime.block_on(async {
            let end = LogEnd::new();
            end.close();
            let mut reader = LogReader::open(&path, query.clone(), end).await.unwrap();
            read_all(&mut reader).await
        });
        let shown: Vec<String> = entries
            .iter()
            .map(|entry| {
                let text = String::from_utf8_lossy(&entry.text).trim().to_owned();
                if entry.stream == Stream::Stderr {
                    format!("err:{text}")
                } else {
                    text
                }
            })
            .collect();
        assert_eq!(shown.join(" "), expected, "files of {max_size} bytes");
    }
}

/// A client that resumes following from its last timestamp must not get the end of a line that it
/// already has.
#[test]
fn leaves_out_a_long_line_that_began_before_since() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let mut writer = writer(&path, 1 << 20);
    let long = "x".repeat(40_000);
    writer
        .write(Stream::Stdout, long.as_bytes(), second(1))
        .unwrap();
    writer
        .write(Stream::Stdout, b"end\nnext\n", second(2))
        .unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let query = LogQuery {
        since: Some(second(2)),
        ..LogQuery::default()
    };
    let entries = runtime.block_on(async {
        let mut reader = LogReader::open(&path, query, LogEnd::new()).await.unwrap();
        read_all(&mut reader).await
    });
    let texts: Vec<_> = entries.iter().map(|entry| entry.text.as_slice()).collect();
    assert_eq!(texts, [b"next"]);
}

const SEVEN: &str = "a b err:c d e f g";

#[test]
fn reads_all_by_default() {
    check("", LogQuery::default(), "");
    check(SEVEN, LogQuery::default(), SEVEN);
    check(
        SEVEN,
        LogQuery {
            follow: Follow::Yes,
            ..LogQuery::default()
        },
        SEVEN,
    );
}

#[test]
fn tail_counts_lines_from_the_end() {
    let tail = |lines| LogQuery {
        tail: Some(lines),
        ..LogQuery::default()
    };
    check(SEVEN, tail(0), "");
    check(SEVEN, tail(1), "g");
    check(SEVEN, tail(5), "err:c d e f g");
    check(SEVEN, tail(7), SEVEN);
    check(SEVEN, tail(100), SEVEN);
    check("", tail(3), "");
    check("a b c…", tail(2), "b c");
}

#[test]
fn since_and_until_include_their_own_time() {
    let since = Some(second(2));
    check(
        SEVEN,
        LogQuery {
            since,
            ..LogQuery::default()
        },
        "err:c d e f g",
    );
    check(
        SEVEN,
        LogQuery {
            since,
            until: Some(second(4)),
            ..LogQuery::default()
        },
        "err:c d e",
    );
    check(
        SEVEN,
        LogQuery {
            until: Some(second(0)),
            ..LogQuery::default()
        },
        "a",
    );
    check(
        SEVEN,
        LogQuery {
            since,
            tail: Some(2),
            ..LogQuery::default()
        },
        "f g",
    );
}

#[tokio::test]
async fn tail_keeps_the_parts_of_a_long_line_together() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let long = format!("first\n{}\n", "x".repeat(40_000));
    writer(&path, 1 << 20)
        .write(Stream::Stdout, long.as_bytes(), second(1))
        .unwrap();
    let query = LogQuery {
        tail: Some(1),
        ..LogQuery::default()
    };
    let mut reader = LogReader::open(&path, query, LogEnd::new()).await.unwrap();
    let lengths: Vec<usize> = read_all(&mut reader)
        .await
        .iter()
        .map(|entry| entry.text.len())
        .collect();
    assert_eq!(lengths, [16384, 16384, 7232]);
}

#[tokio::test]
async fn tail_works_in_a_large_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let lines: String = (0..40_000).map(|n| format!("{n}\n")).collect();
    writer(&path, 100 << 20)
        .write(Stream::Stdout, lines.as_bytes(), second(1))
        .unwrap();
    for count in [1, 5000, 6000, 12_345, 39_999] {
        let query = LogQuery {
            tail: Some(count),
            ..LogQuery::default()
        };
        let mut reader = LogReader::open(&path, query, LogEnd::new()).await.unwrap();
        let entries = read_all(&mut reader).await;
        assert_eq!(entries.len() as u64, count);
        assert_eq!(entries[0].text, (40_000 - count).to_string().into_bytes());
    }
}

#[tokio::test]
async fn follow_misses_no_entry_of_rotated_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let end = LogEnd::new();
    let query = LogQuery {
        follow: Follow::Yes,
        ..LogQuery::default()
    };
    // The log does not exist yet.
    let mut reader = LogReader::open(&path, query, end.clone()).await.unwrap();
    let writing = std::thread::spawn(move || {
        let mut writer = writer(&path, 4096);
        for n in 0..5000 {
            writer
                .write(Stream::Stdout, format!("{n}\n").as_bytes(), second(n))
                .unwrap();
        }
        end.close();
    });
    let entries = tokio::time::timeout(Duration::from_secs(60), read_all(&mut reader))
        .await
        .unwrap();
    writing.join().unwrap();
    let numbers: Vec<String> = entries
        .iter()
        .map(|entry| String::from_utf8_lossy(&entry.text).into_owned())
        .collect();
    let expected: Vec<String> = (0..5000).map(|n| n.to_string()).collect();
    assert_eq!(numbers, expected);
}

#[tokio::test]
async fn follow_waits_for_new_entries_and_stops_at_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let end = LogEnd::new();
    let mut writer = writer(&path, 4096);
    let query = LogQuery {
        follow: Follow::Yes,
        tail: Some(0),
        ..LogQuery::default()
    };
    writer.write(Stream::Stdout, b"old\n", second(1)).unwrap();
    let mut reader = LogReader::open(&path, query, end.clone()).await.unwrap();
    let nothing = tokio::time::timeout(Duration::from_millis(50), reader.next()).await;
    assert!(nothing.is_err());
    writer.write(Stream::Stderr, b"new\n", second(2)).unwrap();
    let entry = reader.next().await.unwrap().unwrap().next().unwrap();
    assert_eq!((entry.text, entry.stream), (&b"new"[..], Stream::Stderr));
    end.close();
    assert!(reader.next().await.unwrap().is_none());
}

#[tokio::test]
async fn only_unread_entries_that_were_deleted_are_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let limits = LogFiles {
        max_size: 1024,
        max_files: 1,
    };
    let mut writer = LogWriter::open(&path, &limits).unwrap();
    // Each line fills a file.
    let line = "x".repeat(900) + "\n";
    let mut write = |at| {
        writer
            .write(Stream::Stdout, line.as_bytes(), second(at))
            .unwrap()
    };
    let open = async |expected_since: Option<Timestamp>| {
        let query = LogQuery {
            follow: Follow::Yes,
            expected_since,
            ..LogQuery::default()
        };
        LogReader::open(&path, query, LogEnd::new()).await.unwrap()
    };
    write(1);
    write(2);
    for (expected, is_gap) in [
        (None, false),
        (Some(second(1)), true),
        (Some(second(2)), false),
    ] {
        let mut reader = open(expected).await;
        assert_eq!(reader.next().await.unwrap().unwrap().follows_gap(), is_gap);
    }
    let mut reader = open(None).await;
    write(3);
    for _ in 2..=3 {
        assert!(!reader.next().await.unwrap().unwrap().follows_gap());
    }
    write(4);
    write(5);
    assert!(reader.next().await.unwrap().unwrap().follows_gap());
}

#[tokio::test]
async fn skips_invalid_entries() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    fs::write(
        &path,
        "garbage\n\n1970-01-01T00:00:01.000000000Z stdout F ok\n1970-01-01T00:00",
    )
    .unwrap();
    let mut reader = LogReader::open(&path, LogQuery::default(), LogEnd::new())
        .await
        .unwrap();
    let entries = read_all(&mut reader).await;
    assert_eq!(entries.len(), 1);
    assert_eq!(
        (entries[0].at, entries[0].text.as_slice()),
        (second(1), &b"ok"[..])
    );
}

/// The shim writes many entries in one call, and a reader may see only some of them.
#[tokio::test]
async fn an_entry_is_returned_when_it_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let time = "1970-01-01T00:00:01.000000000Z";
    fs::write(&path, format!("{time} stdout F one\n{time} stdout F tw")).unwrap();
    let texts = async |query: LogQuery, end: LogEnd| {
        let mut reader = LogReader::open(&path, query, end).await.unwrap();
        let entries = read_all(&mut reader).await.into_iter();
        entries
            .map(|entry| String::from_utf8(entry.text).unwrap())
            .collect::<Vec<_>>()
    };
    let last = LogQuery {
        tail: Some(1),
        ..LogQuery::default()
    };
    assert_eq!(texts(last, LogEnd::new()).await, ["one"]);

    let end = LogEnd::new();
    let new = LogQuery {
        tail: Some(0),
        follow: Follow::Yes,
        ..LogQuery::default()
    };
    let write = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut log = fs::File::options().append(true).open(&path).unwrap();
        std::io::Write::write_all(&mut log, b"o\n").unwrap();
        end.close();
    };
    let (followed, ()) = tokio::join!(texts(new, end.clone()), write);
    assert_eq!(followed, ["two"]);
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(24))]

    /// Each stream is read back byte for byte, no matter how the output was split into reads and
    /// files.
    #[test]
    fn reads_back_everything_written(
        chunks in proptest::collection::vec(
            (proptest::bool::ANY, "[a\n\r\u{0}é]{0,30}", 1usize..600),
            0..8,
        ),
        max_size in 1024u64..40_000,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let mut writer = writer(&path, max_size);
        let mut expected = [Vec::new(), Vec::new()];
        for (n, (is_error, text, times)) in chunks.iter().enumerate() {
            let stream = if *is_error { Stream::Stderr } else { Stream::Stdout };
            let bytes = text.repeat(*times).into_bytes();
            writer.write(stream, &bytes, second(n as u64)).unwrap();
            expected[stream as usize].extend(bytes);
        }
        writer.finish(second(99)).unwrap();
        let kept = fs::read_dir(directory.path()).unwrap().count();
        proptest::prop_assume!(kept < 200);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let entries = runtime.block_on(async {
            let query = LogQuery::default();
            read_all(&mut LogReader::open(&path, query, LogEnd::new()).await.unwrap()).await
        });
        let mut streams = [Vec::new(), Vec::new()];
        for entry in entries {
            let bytes = &mut streams[entry.stream as usize];
            bytes.extend(entry.text);
            if entry.tag == LogTag::Full {
                bytes.push(b'\n');
            }
        }
        proptest::prop_assert!(streams == expected);
    }
}
