//! Build progress output: a table on a terminal, JSON on request, and otherwise the `#N` lines that
//! other programs parse.
//!
//! ```text
//! #4 [2/3] RUN make
//! #4 0.312 cc -o app main.c
//! #4 DONE 0.4s
//! ```

mod raw_json;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use wharfie_api_types::x::build::BuildEvent;
use wharfie_output as output;

use self::raw_json::RawJsonProgress;
use crate::args::ProgressMode;
use crate::progress::{EventStatus, Progress, ProgressEvent};

/// Progress display for one or more concurrent builds.
pub struct BuildProgress {
    mode: RefCell<Mode>,
    /// The last lines in the plain format, whatever is displayed.
    log: RefCell<(PlainProgress, VecDeque<String>)>,
}

/// More than the history keeps.
const MAX_LOG_LINES: usize = 400;

enum Mode {
    Board(Progress, BTreeMap<StepKey, String>),
    Plain(PlainProgress),
    RawJson(RawJsonProgress),
    Quiet,
}

/// Build name and step number within that build.
type StepKey = (String, usize);

#[derive(Default)]
struct PlainProgress {
    steps: BTreeMap<StepKey, PlainStep>,
    /// The step that printed the last line.
    current: Option<usize>,
}

struct PlainStep {
    number: usize,
    title: String,
    started: Instant,
    /// Buffered output that is not yet terminated by a newline.
    rest: String,
}

impl BuildProgress {
    /// Creates the display. `board` is used on a terminal and for JSON.
    pub fn new(mode: ProgressMode, board: Progress) -> Self {
        let is_terminal = output::stderr_is_terminal();
        let mode = RefCell::new(match mode {
            ProgressMode::Quiet => Mode::Quiet,
            ProgressMode::RawJson => Mode::RawJson(RawJsonProgress::default()),
            ProgressMode::Tty | ProgressMode::Json => Mode::Board(board, BTreeMap::new()),
            ProgressMode::Auto if is_terminal => Mode::Board(board, BTreeMap::new()),
            ProgressMode::Auto | ProgressMode::Plain => Mode::Plain(PlainProgress::default()),
        });
        let log = RefCell::default();
        Self { mode, log }
    }

    /// Returns the end of the output, for the history.
    pub(crate) fn log(&self) -> String {
        let lines = &self.log.borrow().1;
        lines.iter().flat_map(|line| [line, "\n"]).collect()
    }

    pub fn show(&self, name: &str, mut event: BuildEvent) {
        let (plain, lines) = &mut *self.log.borrow_mut();
        let new = plain.show(name, event.clone(), Instant::now());
        lines.extend(new.iter().map(|line| output::ellipsis(line, 1000)));
        lines.drain(..lines.len().saturating_sub(MAX_LOG_LINES));
        if let BuildEvent::Output { text, .. } = &mut event {
            *text = output::masked(text).into_owned();
        }
        match &mut *self.mode.borrow_mut() {
            Mode::Quiet => {}
            Mode::Plain(plain) => plain
                .show(name, event, Instant::now())
                .iter()
                // Like logs, these lines have what a program has printed.
                .for_each(|line| {
                    output::raw_stderr(format!("{}\n", output::masked(line)).as_bytes())
                }),
            Mode::RawJson(raw) => {
                if let Some(status) = raw.status(name, event, jiff::Timestamp::now()) {
                    output::note(status.to_string());
                }
            }
            Mode::Board(board, titles) => {
                if let Some(event) = board_event(name, event, titles) {
                    board.show(event);
                    board.redraw();
                }
            }
        }
    }

    /// Reports a finished image.
    pub(crate) fn built(&self, name: &str, id: &str, names: &[String]) {
        let lines = std::iter::once(format!("writing image {id} done"))
            .chain(names.iter().map(|name| format!("naming to {name} done")));
        if let Mode::Plain(plain) = &mut *self.mode.borrow_mut() {
            let title = titled(name, "exporting to image");
            let number = plain.steps.len() + 1;
            output::note(format!("\n#{number} {title}"));
            lines.for_each(|line| output::note(format!("#{number} {line}")));
            output::note(format!("#{number} DONE 0.0s"));
            let step = PlainStep {
                number,
                title,
                started: Instant::now(),
                rest: String::new(),
            };
            plain.steps.insert((name.to_owned(), usize::MAX), step);
        }
    }

    /// Draws the final state of the table.
    pub fn finish(&self) {
        if let Mode::Board(board, _) = &mut *self.mode.borrow_mut() {
            board.redraw();
        }
    }
}

/// Adds the build name to a step title: `[2/3] RUN make` in the build `web` becomes
/// `[web 2/3] RUN make`.
fn titled(name: &str, title: &str) -> String {
    match title.strip_prefix('[') {
        _ if name.is_empty() => title.to_owned(),
        Some(rest) => format!("[{name} {rest}"),
        None => format!("[{name}] {title}"),
    }
}

fn board_event(
    name: &str,
    event: BuildEvent,
    titles: &mut BTreeMap<StepKey, String>,
) -> Option<ProgressEvent> {
    let of_step = |step: usize, text, status, details: String| {
        Some(ProgressEvent {
            id: titles.get(&(name.to_owned(), step))?.clone(),
            text,
            status,
            details,
            bytes: None,
        })
    };
    match event {
        BuildEvent::Started { step, title } => {
            titles.insert((name.to_owned(), step), titled(name, &title));
            let id = titled(name, &title);
            let (status, details) = (EventStatus::Working, String::new());
            Some(ProgressEvent {
                id,
                text: "",
                status,
                details,
                bytes: None,
            })
        }
        BuildEvent::Output { step, text, .. } => {
            let line = text
                .trim_end()
                .rsplit(['\n', '\r'])
                .next()
                .unwrap_or_default()
                .to_owned();
            of_step(step, "", EventStatus::Working, line)
        }
        BuildEvent::Done { step, cached } => {
            let text = if cached { "CACHED" } else { "" };
            of_step(step, text, EventStatus::Done, String::new())
        }
        BuildEvent::Failed { step, .. } => {
            of_step(step, "ERROR", EventStatus::Error, String::new())
        }
        BuildEvent::Warning { text } => Some(ProgressEvent {
            id: text,
            text: "",
            status: EventStatus::Warning,
            details: String::new(),
            bytes: None,
        }),
        BuildEvent::Built { .. } | BuildEvent::Error { .. } => None,
    }
}

impl PlainProgress {
    fn show(&mut self, name: &str, event: BuildEvent, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        let next = self.steps.len() + 1;
        match event {
            BuildEvent::Started { step, title } => {
                let title = titled(name, &title);
                let new = PlainStep {
                    number: next,
                    title,
                    started: now,
                    rest: String::new(),
                };
                self.steps.insert((name.to_owned(), step), new);
                self.switch_to(name, step, &mut lines);
            }
            BuildEvent::Output { step, text, .. } => {
                self.switch_to(name, step, &mut lines);
                if let Some(step) = self.steps.get_mut(&(name.to_owned(), step)) {
                    let seconds = now.duration_since(step.started).as_secs_f64();
                    step.rest.push_str(&text);
                    while let Some((line, rest)) = step.rest.split_once('\n') {
                        let line = line.trim_end_matches('\r');
                        lines.push(format!("#{} {seconds:.3} {line}", step.number));
                        step.rest = rest.to_owned();
                    }
                }
            }
            BuildEvent::Done { step, cached } => {
                self.switch_to(name, step, &mut lines);
                lines.extend(self.end(name, step, now, if cached { "CACHED" } else { "DONE" }));
            }
            BuildEvent::Failed { step, reason } => {
                self.switch_to(name, step, &mut lines);
                lines.extend(self.end(name, step, now, &format!("ERROR: {reason}")));
            }
            BuildEvent::Warning { text } => lines.push(format!(" - {text}")),
            BuildEvent::Built { .. } | BuildEvent::Error { .. } => {}
        }
        lines
    }

    /// Prints a step's title if the previous line belonged to a different step.
    fn switch_to(&mut self, name: &str, step: usize, lines: &mut Vec<String>) {
        let Some(step) = self.steps.get(&(name.to_owned(), step)) else {
            return;
        };
        if self.current == Some(step.number) {
            return;
        }
        if let Some(interrupted) = self.current.replace(step.number) {
            lines.push(format!("#{interrupted} ..."));
        }
        lines.push(format!("\n#{} {}", step.number, step.title));
    }

    fn end(&mut self, name: &str, step: usize, now: Instant, state: &str) -> Vec<String> {
        self.current = None;
        let Some(step) = self.steps.get_mut(&(name.to_owned(), step)) else {
            return Vec::new();
        };
        let seconds = now.duration_since(step.started).as_secs_f64();
        let number = step.number;
        let rest = std::mem::take(&mut step.rest);
        let rest = (!rest.is_empty()).then(|| format!("#{number} {seconds:.3} {rest}"));
        let end = if state == "DONE" {
            format!("#{number} DONE {seconds:.1}s")
        } else {
            format!("#{number} {state}")
        };
        rest.into_iter().chain([end]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_steps_repeat_their_title() {
        let mut plain = PlainProgress::default();
        let now = Instant::now();
        let output = |step, text: &str| BuildEvent::Output {
            step,
            text: text.into(),
            is_stderr: false,
        };
        let started = |step, title: &str| BuildEvent::Started {
            step,
            title: title.into(),
        };
        let events = [
            started(3, "[a 1/2] RUN one"),
            started(5, "[b 1/2] RUN two"),
            output(3, "half"),
            output(3, " a line\n"),
            BuildEvent::Done {
                step: 5,
                cached: true,
            },
            BuildEvent::Done {
                step: 3,
                cached: false,
            },
        ];
        let lines: Vec<String> = events
            .into_iter()
            .flat_map(|event| plain.show("", event, now))
            .collect();
        let printed = lines.join("\n").replace("\n\n", "\n");
        insta::assert_snapshot!(printed.trim_start(), @"
        #1 [a 1/2] RUN one
        #1 ...
        #2 [b 1/2] RUN two
        #2 ...
        #1 [a 1/2] RUN one
        #1 0.000 half a line
        #1 ...
        #2 [b 1/2] RUN two
        #2 CACHED
        #1 [a 1/2] RUN one
        #1 DONE 0.0s
        ");
    }
}
