//! The existing log lines of multiple containers, merged by time as they are read, so that no log
//! is held in memory.
//!
//! ```text
//! web:  1 2 3 8     1 2 3 are printed together: the next line of another container is newer
//! db:   4 9
//! ```

use std::collections::BTreeMap;

use futures::future::join_all;
use jiff::Timestamp;
use wharfie_api_types::x::stack::FormerLog;
use wharfie_client::{ApiError, Client};
use wharfie_model::id::ContainerId;
use wharfie_output as output;

use super::{LogLine, LogPosition, LogPrinter, LogQuery, LogReader};
use crate::error::CliError;

/// The logs of some containers, each with its next line.
pub struct Backlogs(Vec<Backlog>);

struct Backlog {
    container: ContainerId,
    name: String,
    reader: LogReader,
    /// The most recently read lines, and how many of them have been printed.
    lines: Vec<LogLine>,
    printed: usize,
    position: Option<LogPosition>,
}

/// How to treat a last line that has no newline yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnfinishedLine {
    Print,
    /// Leave it for the follower to print in full.
    Leave,
}

impl Backlogs {
    /// Opens the logs of containers, each given with the name to print. A log that cannot be read
    /// (its node may be down) is skipped with a warning.
    ///
    /// # Errors
    ///
    /// Returns the error of the last log if none can be read.
    pub async fn open(
        client: &Client,
        former: &[FormerLog],
        containers: Vec<(ContainerId, String)>,
        query: &LogQuery,
    ) -> Result<Self, ApiError> {
        let open = async |(container, name): (ContainerId, String)| {
            let mut reader =
                LogReader::open_among(client, former, container.as_str(), query).await?;
            let lines = reader.next().await?.unwrap_or_default();
            Ok::<_, ApiError>(Backlog {
                container,
                name,
                reader,
                lines,
                printed: 0,
                position: None,
            })
        };
        let names: Vec<_> = containers.iter().map(|(_, name)| name.clone()).collect();
        let (mut logs, mut failed) = (Vec::new(), Vec::new());
        let results = join_all(containers.into_iter().map(open)).await;
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(log) => logs.push(log),
                Err(error) => failed.push((name, error)),
            }
        }
        if logs.is_empty()
            && let Some((_, error)) = failed.pop()
        {
            return Err(error);
        }
        for (name, error) in &failed {
            output::note(format!("warning: {name}: {error}"));
        }
        let mut logs = Self(logs);
        if let Some(tail) = query.tail.filter(|_| !former.is_empty()) {
            logs.share_tail(usize::try_from(tail).unwrap_or(usize::MAX))
                .await?;
        }
        Ok(logs)
    }

    /// Returns the number of logs that could be opened.
    pub fn opened(&self) -> usize {
        self.0.len()
    }

    pub fn has_no_lines(&self) -> bool {
        self.0.iter().all(|log| log.lines.is_empty())
    }

    /// Limits all containers with the same name to `tail` lines in total, taken from the latest
    /// containers. Reads those lines ahead.
    async fn share_tail(&mut self, tail: usize) -> Result<(), ApiError> {
        let mut left = BTreeMap::new();
        for log in self.0.iter_mut().rev() {
            while let Some(lines) = log.reader.next().await? {
                log.lines.extend(lines);
            }
            let left = left.entry(log.name.clone()).or_insert(tail);
            log.lines.drain(..log.lines.len().saturating_sub(*left));
            *left -= log.lines.len();
        }
        Ok(())
    }

    /// Prints all lines, oldest first, and returns the positions where followers resume.
    ///
    /// # Errors
    ///
    /// Fails if a log is cut off, after printing the other logs.
    pub async fn print(
        mut self,
        printer: &mut LogPrinter,
        unfinished: UnfinishedLine,
    ) -> Result<Vec<(ContainerId, LogPosition)>, CliError> {
        let mut failure = None;
        while let Some((index, next_other)) = oldest(self.0.iter().map(Backlog::next_at)) {
            let Some(log) = self.0.get_mut(index) else {
                break;
            };
            log.print_before(next_other, index, printer, unfinished);
            if log.rest().is_empty()
                && let Err(error) = log.read().await
            {
                let text = format!("the log of {} is incomplete", log.name);
                failure = Some(CliError::from(error).context(text));
            }
        }
        printer.flush();
        if let Some(failure) = failure {
            return Err(failure);
        }
        let positions = self.0.into_iter();
        Ok(positions
            .filter_map(|log| Some((log.container, log.position?)))
            .collect())
    }
}

impl Backlog {
    fn rest(&self) -> &[LogLine] {
        self.lines.get(self.printed..).unwrap_or_default()
    }

    fn next_at(&self) -> Option<Timestamp> {
        self.rest().first().map(|line| line.at)
    }

    async fn read(&mut self) -> Result<(), ApiError> {
        (self.lines, self.printed) = (Vec::new(), 0);
        self.lines = self.reader.next().await?.unwrap_or_default();
        Ok(())
    }

    /// Prints the lines that precede another log's next line.
    fn print_before(
        &mut self,
        next_other: Option<LogOrder>,
        index: usize,
        printer: &mut LogPrinter,
        unfinished: UnfinishedLine,
    ) {
        let is_before = |line: &&LogLine| next_other.is_none_or(|other| (line.at, index) < other);
        let count = self.rest().iter().take_while(is_before).count();
        let lines = self.rest().get(..count).unwrap_or_default();
        // An unfinished line is always the last in its log.
        let is_printed = |line: &LogLine| line.is_whole || unfinished == UnfinishedLine::Print;
        let (printed, left) = lines.split_at(lines.partition_point(is_printed));
        printer.queue(&self.name, printed);
        let position = LogPosition::after_all(printed, self.position);
        self.position = position.or_else(|| left.first().map(LogPosition::before));
        self.printed += count;
    }
}

/// A line's timestamp and the index of its log. Lines with equal timestamps are ordered by log
/// index.
type LogOrder = (Timestamp, usize);

/// Finds the log whose next line is the oldest, and the oldest next line among the other logs. The
/// order within a log is preserved, regardless of its timestamps.
fn oldest(next: impl Iterator<Item = Option<Timestamp>>) -> Option<(usize, Option<LogOrder>)> {
    let (mut first, mut second): (Option<LogOrder>, Option<LogOrder>) = (None, None);
    for (index, at) in next.enumerate() {
        let Some(line) = at.map(|at| (at, index)) else {
            continue;
        };
        if first.is_none_or(|first| line < first) {
            (first, second) = (Some(line), first);
        } else if second.is_none_or(|second| line < second) {
            second = Some(line);
        }
    }
    first.map(|(_, index)| (index, second))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the order in which the lines of logs, given as their times in seconds, are printed.
    /// `a1` is the first log's line at time 1.
    #[track_caller]
    fn check(logs: &[&[i64]], expected: &str) {
        let mut logs: Vec<_> = logs.iter().map(|log| log.to_vec()).collect();
        let at = |second: &i64| Timestamp::from_second(*second).unwrap();
        let mut runs = Vec::new();
        while let Some((index, next_other)) = oldest(logs.iter().map(|log| log.first().map(at))) {
            let is_before =
                |second: &&i64| next_other.is_none_or(|other| (at(second), index) < other);
            let count = logs[index].iter().take_while(is_before).count();
            let name = ["a", "b", "c"][index];
            let run = logs[index]
                .drain(..count)
                .map(|second| format!("{name}{second}"));
            runs.push(run.collect::<Vec<_>>().join(" "));
        }
        assert_eq!(runs.join(" | "), expected);
    }

    #[test]
    fn the_lines_of_several_containers_are_merged_by_time() {
        check(&[], "");
        check(&[&[1, 2, 2]], "a1 a2 a2");
        check(&[&[1, 3, 1], &[2], &[]], "a1 | b2 | a3 a1");
        check(
            &[&[5, 6], &[1, 2, 9], &[3, 4]],
            "b1 b2 | c3 c4 | a5 a6 | b9",
        );
        check(&[&[1, 2], &[1, 2]], "a1 | b1 | a2 | b2");
    }
}
