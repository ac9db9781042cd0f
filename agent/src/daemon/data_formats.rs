//! Refuses a data root whose files this program cannot read, before anything in it is changed.
//! `DATA/formats` identifies the last program that used it.

use std::fs;
use std::io;
use std::path::Path;

use wharfie_sys::durable;
use wharfie_sys::formats::Program;

use super::RunError;

const FILE: &str = "formats";

/// Checks the data root, and changes nothing. Returns the last program that used it.
pub(super) fn check(root: &Path) -> Result<Option<Program>, RunError> {
    let path = root.join(FILE);
    let written = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(RunError::Io {
                action: "read",
                path,
                source,
            });
        }
    };
    let root = root.to_owned();
    // A corrupt file is ignored. The other files will show whether they can be read.
    match Program::parse(&String::from_utf8_lossy(&written)) {
        Some(last) if last.predates_releases() => Err(RunError::OlderData { root }),
        Some(last) if !Program::own().can_read_files_of(&last) => {
            let last = last.version().to_owned();
            Err(RunError::NewerData { root, last })
        }
        last => Ok(last),
    }
}

/// Checks the data root, and writes this program's name into it. The caller holds its lock.
pub(super) fn claim(root: &Path) -> Result<(), RunError> {
    let (path, own) = (root.join(FILE), Program::own());
    if check(root)?.as_ref() == Some(&own) {
        return Ok(());
    }
    durable::replace(&path, format!("{own}\n").as_bytes()).map_err(|source| RunError::Io {
        action: "write",
        path,
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_a_much_newer_program_are_rejected_and_left_untouched() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join(FILE);
        for readable in [None, Some("2-2 0.0.9\n"), Some("\0\0\0")] {
            if let Some(text) = readable {
                fs::write(&path, text).unwrap();
            }
            claim(root.path()).unwrap();
            let own = format!("{}\n", Program::own());
            assert_eq!(fs::read_to_string(&path).unwrap(), own);
        }
        for (unreadable, reason) in [
            ("900-901 99.0.0\n", "wharfie 99.0.0"),
            ("1-1 0.1.0\n", "development build"),
        ] {
            fs::write(&path, unreadable).unwrap();
            let refused = claim(root.path()).unwrap_err().to_string();
            assert!(refused.contains(reason), "{refused}");
            assert_eq!(fs::read_to_string(&path).unwrap(), unreadable);
        }
    }
}
