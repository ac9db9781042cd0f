//! Tests that send key presses and check the rendered screens.

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;
use wharfie_api_types::x::overview::{OverviewChange, ServiceView};
use wharfie_client::StdStream;

use super::model::{Effect, Event, Model, printable};
use super::view;
use crate::log::LogLine;
use crate::progress::testing::parse_stack;

fn show(model: &mut Model, services: &str) {
    let view = |status| ServiceView {
        commit: None,
        urls: Vec::new(),
        ports: Vec::new(),
        stack: "shop".to_owned(),
        is_scalable: true,
        status,
    };
    model.update(Event::Overview(Box::new(OverviewChange {
        is_complete: true,
        services: parse_stack(services)
            .services
            .into_iter()
            .map(view)
            .collect(),
        ..OverviewChange::default()
    })));
}

/// Presses the keys, and returns the effect of the last one.
fn press(model: &mut Model, keys: &str) -> Option<Effect> {
    let mut effect = None;
    for key in keys.chars() {
        effect = model.update(Event::Key(KeyCode::Char(key).into()));
    }
    effect
}

fn screen(model: &Model, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| view::draw(frame, model)).unwrap();
    terminal.backend().to_string()
}

#[test]
fn a_container_on_a_dead_node_does_not_count_as_running() {
    let mut model = Model::default();
    show(&mut model, "web:running");
    assert!(screen(&model, 100, 10).contains("1/1"));
    for service in model.services.values_mut() {
        service.status.containers[0].is_stale = true;
    }
    assert!(screen(&model, 100, 10).contains("0/1"));
}

#[test]
fn a_paused_container_does_not_count_as_running() {
    let mut model = Model::default();
    show(&mut model, "web:running+");
    for service in model.services.values_mut() {
        let health = service.status.containers[0].health.as_mut();
        health.unwrap().is_paused = true;
    }
    let shown = screen(&model, 100, 10);
    assert!(shown.contains("0/1") && shown.contains("paused"), "{shown}");
}

#[test]
fn read_only_token_is_offered_no_actions() {
    let mut model = Model::default();
    model.is_read_only = true;
    show(&mut model, "web:running");
    assert_eq!(press(&mut model, "ry"), None);
    assert!(!screen(&model, 100, 10).contains("restart"));
}

#[test]
fn change_needs_confirmation_and_targets_the_selected_service() {
    let mut model = Model::default();
    show(&mut model, "db:running web:running");
    assert_eq!(press(&mut model, "jrn"), None);
    press(&mut model, "+");
    assert!(screen(&model, 80, 10).contains("scale web of shop to 2? [y/N]"));
    // Another service appears above it.
    show(&mut model, "api:running db:running web:running");
    let Some(Effect::Request(change)) = press(&mut model, "nry") else {
        panic!("nothing is requested");
    };
    assert_eq!((change.action, change.service.as_str()), ("restart", "web"));
}

#[test]
fn filter_captures_every_key_until_enter() {
    let mut model = Model::default();
    show(&mut model, "queue:running web:failed/failed");
    assert_eq!(press(&mut model, "/q"), None);
    let shown = screen(&model, 80, 10);
    assert!(shown.contains("queue") && !shown.contains("web"), "{shown}");
    model.update(Event::Key(KeyCode::Enter.into()));
    assert_eq!(press(&mut model, "q"), Some(Effect::Quit));
}

#[test]
fn log_follows_the_selected_row() {
    let mut model = Model::default();
    show(&mut model, "db:running web:running");
    let line = |text: &'static str| LogLine {
        at: jiff::Timestamp::UNIX_EPOCH,
        stream: StdStream::Stdout,
        text: text.into(),
        is_whole: true,
    };
    let db = model.follow_selection().unwrap().remove(0);
    assert!(model.follow_selection().is_none());
    press(&mut model, "j");
    let web = model.follow_selection().unwrap().remove(0);
    model.update(Event::Log(db, vec![line("late")]));
    model.update(Event::Log(web, vec![line("listening")]));
    let shown = screen(&model, 80, 10);
    assert!(
        shown.contains("shop-web-1 | listening") && !shown.contains("late"),
        "{shown}"
    );
}

#[test]
fn every_tab_fits_into_any_terminal() {
    let mut model = Model::default();
    show(&mut model, "db:running+ web:failed/failed");
    for keys in ["1", "2", "3", "4", "1l"] {
        press(&mut model, keys);
        for (width, height) in [(1, 1), (10, 3), (300, 100)] {
            screen(&model, width, height);
        }
    }
}

#[test]
fn log_output_cannot_control_the_terminal() {
    assert_eq!(printable("\x1b[1;31mred\x1b[0m\tbell\x07\r"), "red bell");
}
