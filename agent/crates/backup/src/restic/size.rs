//! Tells how much space a restore needs.

use std::io::{self, BufRead, BufReader};

use serde::Deserialize;
use wharfie_sys::tasks;

use super::{Restic, Result};

impl Restic {
    /// Sums the sizes of a volume's files in a snapshot. Holes count, and so does each hard link.
    pub async fn restore_size(&self, snapshot: &str, name: &str) -> Result<u64> {
        let path = format!("/{name}");
        let mut command =
            self.command(&["ls", "--no-lock", "--json", "--recursive", snapshot, &path]);
        // The list of a large volume would not fit in memory.
        let (reader, writer) = io::pipe()?;
        command.stdout(writer);
        let summed = tasks::blocking(move || sum(BufReader::new(reader)));
        let (listed, size) = tokio::join!(self.run(command, &[]), summed);
        listed?;
        Ok(size?)
    }

    /// Returns whether a restore keeps the holes of sparse files, as it does since restic 0.15.
    pub async fn restores_holes(&self) -> Result<bool> {
        let help = self.read(&["restore", "--help"]).await?;
        Ok(String::from_utf8_lossy(&help).contains("--sparse"))
    }
}

fn sum(lines: impl BufRead) -> io::Result<u64> {
    /// The snapshot itself, directories and empty files have no size.
    #[derive(Deserialize)]
    struct Line {
        #[serde(default)]
        size: u64,
    }
    lines.lines().try_fold(0, |total: u64, line| {
        Ok(total.saturating_add(serde_json::from_str::<Line>(&line?)?.size))
    })
}
