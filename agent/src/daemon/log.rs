//! Writes the node's log to standard error, and limits its size.
//!
//! Under systemd, standard error is the journal, which limits its own size. For a node started by a
//! command, it is `agent.log` in the data root. At [`MAX_LOG_BYTES`], that file is renamed to
//! `agent.log.1`, replacing the previous one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use nix::sys::stat::fstat;
use nix::unistd::{dup2_stderr, dup2_stdout};
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::{FilterExt as _, ParseError, Targets, filter_fn};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use wharfie_compose::settings::LogFormat;

/// Log size limit, on the order of a hundred thousand lines.
const MAX_LOG_BYTES: u64 = 10 << 20;

/// Starts the log.
///
/// # Errors
///
/// Returns an error if `filter` is invalid: `info`, `warn,wharfie_network=debug`, …
pub fn start(filter: &str, format: LogFormat, data_root: &Path) -> Result<(), ParseError> {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| filter.to_owned());
    let filter = parse_filter(&filter)?;
    let log = RotatingLog::open(data_root, MAX_LOG_BYTES);
    // Tests call this a second time, in which case the first logger is kept.
    let _ = subscriber(filter, format, log).try_init();
    Ok(())
}

/// Parses a filter such as `info,wharfie_network=debug`.
///
/// # Errors
///
/// Returns an error if a module has an unknown level.
pub fn parse_filter(filter: &str) -> Result<Targets, ParseError> {
    filter.parse()
}

fn subscriber<W>(filter: Targets, format: LogFormat, writer: W) -> impl Subscriber + Send + Sync
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = fmt::layer().with_writer(writer).with_ansi(false);
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .boxed(),
    };
    // The spans that name a line's container or request have the level `ERROR`. They must pass
    // even if the filter enables only the module that writes the line.
    let context = filter_fn(|metadata| metadata.is_span() && *metadata.level() == Level::ERROR)
        .with_max_level_hint(Level::ERROR);
    tracing_subscriber::registry().with(lines.with_filter(filter.or(context)))
}

struct RotatingLog {
    /// The log file, or `None` if standard error is a different file, whose size another program
    /// limits.
    file: Option<PathBuf>,
    max_bytes: u64,
    bytes: AtomicU64,
}

impl RotatingLog {
    fn open(data_root: &Path, max_bytes: u64) -> Self {
        let path = data_root.join("agent.log");
        let file = fs::metadata(&path).ok().filter(|file| {
            fstat(io::stderr())
                .is_ok_and(|stderr| (stderr.st_dev, stderr.st_ino) == (file.dev(), file.ino()))
        });
        Self {
            bytes: AtomicU64::new(file.as_ref().map_or(0, fs::Metadata::len)),
            file: file.map(|_| path),
            max_bytes,
        }
    }
}

impl<'a> MakeWriter<'a> for RotatingLog {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line(self)
    }
}

/// A writer for one message.
struct Line<'a>(&'a RotatingLog);

impl Write for Line<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = io::stderr().write(bytes)?;
        let log = self.0;
        let before = log.bytes.fetch_add(written as u64, Ordering::Relaxed);
        // Only the message that crosses the limit rotates the log.
        if let Some(path) = &log.file
            && before < log.max_bytes
            && before + written as u64 >= log.max_bytes
        {
            // On a full disk, the old file stays in use.
            let _ = rotate(path);
            log.bytes.store(0, Ordering::Relaxed);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Redirects standard output and error of the whole process, so that a panic goes to the new file as well.
fn rotate(path: &Path) -> io::Result<()> {
    // Create the new file first, so that nothing changes on a full disk.
    let new = path.with_extension("log.new");
    let file = File::options()
        .create(true)
        .append(true)
        .mode(0o640)
        .open(&new)?;
    match fs::rename(path, path.with_extension("log.1")) {
        // Another program has removed it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        renamed => renamed?,
    }
    fs::rename(&new, path)?;
    dup2_stdout(&file)?;
    dup2_stderr(&file)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Variable that passes the data root to the child process.
    const ROOT: &str = "WHARFIE_TEST_LOG_ROOT";

    #[test]
    fn rotates_a_full_log_and_keeps_one_more() {
        if let Some(root) = std::env::var_os(ROOT) {
            return write_lines(Path::new(&root));
        }
        let root = tempfile::tempdir().unwrap();
        let log = root.path().join("agent.log");
        let file = File::create(&log).unwrap();
        // The test redirects standard error, which belongs to the whole process.
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--nocapture"])
            .arg("daemon::log::tests::rotates_a_full_log_and_keeps_one_more")
            .env(ROOT, root.path())
            .stderr(file)
            .output()
            .unwrap();
        assert!(child.status.success());
        let mut kept: Vec<_> = fs::read_dir(root.path()).unwrap().flatten().collect();
        kept.sort_by_key(fs::DirEntry::file_name);
        let names: Vec<_> = kept.iter().map(fs::DirEntry::file_name).collect();
        assert_eq!(names, ["agent.log", "agent.log.1"]);
        let texts = kept.iter().map(|file| fs::read_to_string(file.path()));
        let texts: Vec<String> = texts.collect::<Result<_, _>>().unwrap();
        assert!(texts[0].contains("line 104\na panic\n"), "{texts:?}");
        assert!(texts[1].starts_with("line 090\n"), "{texts:?}");
        assert!(texts[1].ends_with("line 099\n"), "{texts:?}");
    }

    /// Returns the log of a warning inside a span of a module that the filter does not name.
    fn log_of_warning(format: LogFormat) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = subscriber(
            "agent=warn".parse().unwrap(),
            format,
            file.reopen().unwrap(),
        );
        tracing::subscriber::with_default(subscriber, || {
            let _span =
                tracing::error_span!(target: "wharfie_node", "operation", container = "app-web-1")
                    .entered();
            tracing::info!("below the level");
            tracing::warn!(attempt = 2, "cannot start");
        });
        fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn both_formats_include_the_span() {
        let text = log_of_warning(LogFormat::Text);
        assert!(
            text.contains(r#"WARN operation{container="app-web-1"}"#),
            "{text}"
        );
        let line: serde_json::Value =
            serde_json::from_str(&log_of_warning(LogFormat::Json)).unwrap();
        assert_eq!(line["level"], "WARN");
        assert_eq!(line["message"], "cannot start");
        assert_eq!(line["attempt"], 2);
        assert_eq!(line["span"]["container"], "app-web-1");
    }

    fn write_lines(root: &Path) {
        let log = RotatingLog::open(root, 90);
        for number in 0..105 {
            let line = format!("line {number:03}\n");
            log.make_writer().write_all(line.as_bytes()).unwrap();
        }
        io::stderr().write_all(b"a panic\n").unwrap();
    }
}
