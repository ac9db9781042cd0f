//! The dashboard's state, including the user's selection, and how each event updates it. Pure.

use std::collections::{BTreeMap, VecDeque};

use jiff::Timestamp;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use wharfie_api_types::x::node::NodeView;
use wharfie_api_types::x::overview::{ClusterSummary, OverviewChange, ServiceView};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::task::TaskState;

use super::rows::{self, Row, Tab};
use crate::log::LogLine;

const MAX_LOG_LINES: usize = 1000;
/// Maximum number of containers whose logs are shown. For a larger service, only the first
/// containers are followed.
const MAX_LOG_SOURCES: usize = 16;
/// Maximum line length in characters. No terminal is wider.
const MAX_LINE_LEN: usize = 500;
const PAGE_ROWS: isize = 10;

pub(super) enum Event {
    Key(KeyEvent),
    /// The terminal was resized.
    Redraw,
    TerminalClosed,
    Overview(Box<OverviewChange>),
    /// The connection was lost, for the given reason.
    Disconnected(String),
    Log(LogSource, Vec<LogLine>),
    /// The result of a [`Change`], as a line for the user.
    Answer(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Quit,
    Request(Change),
}

/// A command for one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) stack: String,
    pub(super) service: String,
    /// The action's name in the API.
    pub(super) action: &'static str,
    pub(super) replicas: Option<u32>,
    /// Description, such as `restart web of shop`.
    pub(super) text: String,
}

/// A run of a container whose log is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogSource {
    pub(super) container: ContainerId,
    task: TaskId,
    name: String,
}

/// Input mode, which determines how the next key is interpreted.
#[derive(Debug, Default)]
pub(super) enum Mode {
    #[default]
    Browsing,
    Filtering,
    Confirming(Change),
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) cluster: ClusterSummary,
    pub(super) nodes: Vec<NodeView>,
    /// Services by stack and name.
    pub(super) services: BTreeMap<(String, String), ServiceView>,
    /// The reason why the displayed data is stale.
    pub(super) disconnected: Option<String>,
    /// Whether the node rejects changes from this client.
    pub(super) is_read_only: bool,
    pub(super) tab: Tab,
    pub(super) filter: String,
    pub(super) mode: Mode,
    /// Message shown until the next key press.
    pub(super) notice: Option<String>,
    /// Whether the log fills the screen.
    pub(super) is_log_large: bool,
    /// Log lines as time, container and text, oldest first.
    pub(super) log: VecDeque<(Timestamp, String, String)>,
    /// Key of the selected row, so that it stays selected while other rows come and go.
    selected: Option<String>,
    log_sources: Vec<LogSource>,
}

impl Model {
    pub(super) fn new(filter: String) -> Self {
        Self {
            filter,
            ..Self::default()
        }
    }

    /// Returns the tab's rows that match the filter, and the index of the selected row.
    pub(super) fn rows(&self) -> (Vec<Row<'_>>, usize) {
        let mut rows = rows::of(self.tab, &self.nodes, self.services.values());
        let filter = self.filter.to_lowercase();
        rows.retain(|row| (row.cells.iter()).any(|cell| cell.to_lowercase().contains(&filter)));
        let is_selected = |row: &Row<'_>| Some(&row.key) == self.selected.as_ref();
        let index = rows.iter().position(is_selected).unwrap_or(0);
        (rows, index)
    }

    pub(super) fn update(&mut self, event: Event) -> Option<Effect> {
        match event {
            Event::Key(key) => return self.press(key),
            Event::TerminalClosed => return Some(Effect::Quit),
            Event::Redraw => {}
            Event::Overview(change) => self.apply(*change),
            Event::Disconnected(reason) => self.disconnected = Some(reason),
            Event::Log(source, lines) => self.add_lines(&source, &lines),
            Event::Answer(text) => self.notice = Some(text),
        }
        None
    }

    /// Returns the logs to follow from now on, if they differ from the logs currently followed.
    pub(super) fn follow_selection(&mut self) -> Option<Vec<LogSource>> {
        let (rows, index) = self.rows();
        let containers = rows.get(index).map_or(&[][..], |row| row.containers);
        let wanted: Vec<LogSource> = (containers.iter())
            .filter(|container| container.state >= TaskState::Running || container.restarts > 0)
            .filter(|_| self.disconnected.is_none())
            .take(MAX_LOG_SOURCES)
            .map(|container| LogSource {
                container: container.id.clone(),
                task: container.task.clone(),
                name: container.name.clone(),
            })
            .collect();
        if wanted == self.log_sources {
            return None;
        }
        self.log.clear();
        self.log_sources.clone_from(&wanted);
        Some(wanted)
    }

    fn apply(&mut self, change: OverviewChange) {
        self.disconnected = None;
        if change.is_complete {
            self.services.clear();
        }
        if let Some(cluster) = change.cluster {
            self.cluster = cluster;
        }
        if let Some(nodes) = change.nodes {
            self.nodes = nodes;
        }
        for key in &change.removed {
            self.services.remove(key);
        }
        for service in change.services {
            let key = (service.stack.clone(), service.status.name.clone());
            self.services.insert(key, service);
        }
    }

    fn add_lines(&mut self, source: &LogSource, lines: &[LogLine]) {
        // Lines for the previously selected row may still be in flight.
        if !self.log_sources.contains(source) {
            return;
        }
        for line in lines.iter().skip(lines.len().saturating_sub(MAX_LOG_LINES)) {
            let place = self.log.partition_point(|(at, ..)| *at <= line.at);
            let text = printable(&String::from_utf8_lossy(&line.text));
            self.log.insert(place, (line.at, source.name.clone(), text));
        }
        self.log
            .drain(..self.log.len().saturating_sub(MAX_LOG_LINES));
    }

    fn press(&mut self, key: KeyEvent) -> Option<Effect> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return (key.code == KeyCode::Char('c')).then_some(Effect::Quit);
        }
        self.notice = None;
        match (std::mem::take(&mut self.mode), key.code) {
            (Mode::Confirming(change), KeyCode::Char('y')) => return Some(Effect::Request(change)),
            (Mode::Confirming(_), _) | (Mode::Filtering, KeyCode::Enter) => {}
            (Mode::Filtering | Mode::Browsing, KeyCode::Esc) => {
                self.filter.clear();
                self.is_log_large = false;
            }
            (Mode::Filtering, code) => {
                match code {
                    KeyCode::Char(character) => self.filter.push(character),
                    KeyCode::Backspace => drop(self.filter.pop()),
                    _ => {}
                }
                self.mode = Mode::Filtering;
            }
            (Mode::Browsing, KeyCode::Char('q')) => return Some(Effect::Quit),
            (Mode::Browsing, code) => self.browse(code),
        }
        None
    }

    fn browse(&mut self, code: KeyCode) {
        match code {
            KeyCode::Down | KeyCode::Char('j') => self.select(1),
            KeyCode::Up | KeyCode::Char('k') => self.select(-1),
            KeyCode::PageDown => self.select(PAGE_ROWS),
            KeyCode::PageUp => self.select(-PAGE_ROWS),
            KeyCode::End | KeyCode::Char('G') => self.select(isize::MAX),
            KeyCode::Home | KeyCode::Char('g') => self.select(isize::MIN),
            KeyCode::Tab | KeyCode::Right => self.tab = self.tab.after(1),
            KeyCode::BackTab | KeyCode::Left => self.tab = self.tab.after(Tab::ALL.len() - 1),
            KeyCode::Char(digit @ '1'..='4') => self.tab = Tab::ALL[digit as usize - '1' as usize],
            KeyCode::Char('/') => self.mode = Mode::Filtering,
            KeyCode::Enter | KeyCode::Char('l') => self.is_log_large = !self.is_log_large,
            KeyCode::Char(key) => {
                self.mode = self.change(key).map_or(Mode::Browsing, Mode::Confirming)
            }
            _ => {}
        }
    }

    fn select(&mut self, step: isize) {
        let (rows, index) = self.rows();
        let last = rows.len().saturating_sub(1);
        let row = rows.get(index.saturating_add_signed(step).min(last));
        self.selected = row.map(|row| row.key.clone());
    }

    /// Returns the change that a key triggers for the selected service.
    fn change(&self, key: char) -> Option<Change> {
        let (rows, index) = self.rows();
        let service = rows.get(index)?.service?;
        let wanted = service.status.wanted;
        let (action, verb, replicas) = match key {
            _ if self.is_read_only || service.stack.is_empty() => return None,
            'r' => ("restart", "restart", None),
            's' if wanted == 0 && !service.status.is_asleep => ("start", "start", None),
            's' => ("stop", "stop", None),
            'b' => ("rollback", "roll back", None),
            'p' => ("promote_rollout", "promote the canaries of", None),
            '+' if service.is_scalable => ("scale", "scale", Some(wanted.saturating_add(1))),
            '-' if service.is_scalable => ("scale", "scale", Some(wanted.checked_sub(1)?)),
            _ => return None,
        };
        let (stack, name) = (&service.stack, &service.status.name);
        let target = replicas.map(|count| format!(" to {count}"));
        Some(Change {
            text: format!("{verb} {name} of {stack}{}", target.unwrap_or_default()),
            stack: stack.clone(),
            service: name.clone(),
            action,
            replicas,
        })
    }
}

/// Strips colors and all other control sequences, because a container must not control the user's
/// terminal. Source: ECMA-48, section 5.4.
pub(super) fn printable(text: &str) -> String {
    let mut characters = text.chars().take(MAX_LINE_LEN).peekable();
    let mut plain = String::new();
    while let Some(character) = characters.next() {
        match character {
            '\x1b' if characters.next_if_eq(&'[').is_some() => {
                characters.find(|last| ('@'..='~').contains(last));
            }
            '\t' | '\n' => plain.push(' '),
            control if control.is_control() => {}
            character => plain.push(character),
        }
    }
    plain
}
