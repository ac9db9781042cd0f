//! Draws the dashboard. Pure.
//!
//! ```text
//!  1 Services   2 Containers   3 Nodes   4 Rollouts        the tabs, and the manager
//! STACK  SERVICE  RUNNING  IMAGE  STATE                    the table
//! ── logs ─────────────────────────────                    the full state of the selected row, and its log
//! ↑↓ select  / filter  …                                   the keys, a prompt or a response
//! ```

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{self, Block, Borders, Cell, Paragraph, Table, TableState, Wrap};

use super::model::{Mode, Model, printable};
use super::rows::{Condition, Row, Tab};

/// Maximum column width. Longer names are truncated to leave room for the state.
const MAX_COLUMN_WIDTH: usize = 32;
/// Minimum width of the state column. In a narrow terminal, the other columns shrink first.
const MIN_STATE_WIDTH: u16 = 10;
/// Number of lines for the full state of an unhealthy row.
const REASON_LINES: u16 = 3;
const KEYS: &str = "q quit  / filter  l logs";
const SERVICE_KEYS: &str = "  r restart  s stop/start  +/- scale  b rollback  p promote";

pub(super) fn draw(frame: &mut Frame<'_>, model: &Model) {
    let (rows, index) = model.rows();
    let selected = rows.get(index);
    let has_log = selected.is_some() && model.tab != Tab::Nodes;
    let is_table_hidden = has_log && model.is_log_large;
    let share = |is_shown: bool| {
        if is_shown {
            Constraint::Fill(1)
        } else {
            Constraint::Length(0)
        }
    };
    let line = Constraint::Length(1);
    let parts = [line, share(!is_table_hidden), share(has_log), line];
    let [top, table, log, bottom] = Layout::vertical(parts).areas(frame.area());
    frame.render_widget(tabs(model), top);
    draw_table(frame, table, model, &rows, index);
    if let Some(row) = selected {
        draw_log(frame, log, model, row);
    }
    frame.render_widget(footer(model, selected), bottom);
}

fn tabs(model: &Model) -> Line<'static> {
    let mut line = Line::default();
    for (number, tab) in (1..).zip(Tab::ALL) {
        let title = Span::raw(format!(" {number} {tab:?} "));
        line.push_span(if tab == model.tab {
            title.reversed()
        } else {
            title
        });
    }
    line.push_span(format!("  {}", printable(&model.cluster.manager)).dim());
    line
}

fn draw_table(frame: &mut Frame<'_>, area: Rect, model: &Model, rows: &[Row<'_>], index: usize) {
    if rows.is_empty() {
        let text = match (model.filter.as_str(), model.tab) {
            ("", Tab::Rollouts) => "No update is in progress or has failed.",
            ("", _) => "Nothing is running. Start a stack with `wharfie up -d`.",
            _ => "No row matches the filter. Press Esc to clear it.",
        };
        return frame.render_widget(text.dim(), area);
    }
    let header = model.tab.header();
    let state_column = header.len() - 1;
    let widths = header.iter().enumerate().map(|(column, title)| {
        let cells = rows.iter().filter_map(|row| row.cells.get(column));
        let widest = cells
            .map(|cell| cell.chars().count())
            .fold(title.len(), usize::max);
        if column == state_column {
            Constraint::Min(MIN_STATE_WIDTH)
        } else {
            Constraint::Length(widest.min(MAX_COLUMN_WIDTH) as u16)
        }
    });
    let drawn = rows.iter().map(|row| {
        widgets::Row::new(row.cells.iter().enumerate().map(|(column, text)| {
            let cell = Cell::new(printable(text));
            if column == state_column {
                cell.fg(color(row.condition))
            } else {
                cell
            }
        }))
    });
    let table = Table::new(drawn, widths)
        .header(widgets::Row::new(header.iter().copied()).bold())
        .column_spacing(2)
        .row_highlight_style(Style::new().reversed());
    frame.render_stateful_widget(table, area, &mut TableState::new().with_selected(index));
}

fn draw_log(frame: &mut Frame<'_>, area: Rect, model: &Model, row: &Row<'_>) {
    let name = match row.service {
        Some(service) => Some(&service.status.name),
        None => row.cells.first(),
    };
    let title = format!(" {} ", printable(name.map_or("", String::as_str)));
    let block = Block::new().borders(Borders::TOP).title(title);
    let reason_lines = match row.condition {
        Condition::Changing | Condition::Failed => REASON_LINES,
        Condition::Good | Condition::Idle => 0,
    };
    let parts = [Constraint::Length(reason_lines), Constraint::Fill(1)];
    let [reason, log] = Layout::vertical(parts).areas(block.inner(area));
    frame.render_widget(block, area);
    let state = printable(row.cells.last().map_or("", String::as_str));
    let state = Paragraph::new(state).fg(color(row.condition));
    frame.render_widget(state.wrap(Wrap { trim: true }), reason);
    let hidden = model.log.len().saturating_sub(log.height.into());
    let lines: Vec<Line<'_>> = (model.log.iter().skip(hidden))
        .map(|(_, name, text)| Line::from(vec![format!("{name} | ").dim(), text.as_str().into()]))
        .collect();
    frame.render_widget(Paragraph::new(lines), log);
}

fn footer(model: &Model, selected: Option<&Row<'_>>) -> Span<'static> {
    let old_picture =
        (model.disconnected.as_ref()).map(|reason| format!("this data is stale: {reason}"));
    // An earlier notice must not hide that the data is stale.
    let notice = model.notice.as_ref().filter(|_| old_picture.is_none());
    let warning = old_picture.or_else(|| model.cluster.warning.clone());
    match (&model.mode, notice, warning) {
        (Mode::Confirming(change), ..) => format!("{}? [y/N]", printable(&change.text)).bold(),
        (Mode::Filtering, ..) => format!("/{}▏", model.filter).into(),
        (Mode::Browsing, Some(notice), _) => printable(notice).bold(),
        (Mode::Browsing, None, Some(warning)) => printable(&warning).red(),
        (Mode::Browsing, None, None) => {
            let service = selected.and_then(|row| row.service);
            let is_of_stack = service.is_some_and(|service| !service.stack.is_empty());
            let more = match (model.is_read_only, is_of_stack) {
                (true, _) => "  (read-only)",
                (false, true) => SERVICE_KEYS,
                (false, false) => "",
            };
            match model.filter.as_str() {
                "" => format!("{KEYS}{more}").dim(),
                filter => format!("/{filter}  {KEYS}{more}").dim(),
            }
        }
    }
}

fn color(condition: Condition) -> Color {
    match condition {
        Condition::Good => Color::Green,
        Condition::Changing => Color::Yellow,
        Condition::Failed => Color::Red,
        Condition::Idle => Color::Reset,
    }
}
