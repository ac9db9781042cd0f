//! Turns keys, the cluster's state and logs into events for the dashboard, and sends its changes to the node.

use std::io;
use std::time::Duration;

use hyper::Method;
use ratatui::crossterm::event::{self, KeyEventKind};
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};
use wharfie_api_types::x::overview::OverviewChange;
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::{ApiError, Client};

use super::model::{Change, Event, LogSource};
use crate::converge::stack_path;
use crate::log::{Follow, LogQuery, LogReader};

/// Timeout for a silent stream. The node sends a line every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before opening a log, so that scrolling past a row does not open it.
const LOG_DELAY: Duration = Duration::from_millis(100);
/// Number of past log lines to fetch per container.
const TAIL_LINES: u64 = 200;

/// Reads keys from the terminal on a thread that runs until the process exits.
pub(super) fn read_keys(event_tx: Sender<Event>) -> io::Result<()> {
    let read = move || {
        loop {
            let event = match event::read() {
                Ok(event::Event::Key(key)) if key.kind != KeyEventKind::Release => Event::Key(key),
                Ok(_) => Event::Redraw,
                Err(_) => return drop(event_tx.blocking_send(Event::TerminalClosed)),
            };
            if event_tx.blocking_send(event).is_err() {
                return;
            }
        }
    };
    std::thread::Builder::new().spawn(read).map(drop)
}

/// Follows the cluster's state, including across node restarts.
pub(super) async fn follow_overview(client: Client, event_tx: Sender<Event>) {
    loop {
        let reason = match pass_changes(&client, &event_tx).await {
            Ok(()) => "the node is not responding".to_owned(),
            Err(error) => error.to_string(),
        };
        if event_tx.send(Event::Disconnected(reason)).await.is_err() {
            return;
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

async fn pass_changes(client: &Client, event_tx: &Sender<Event>) -> Result<(), ApiError> {
    let opening = client.watch::<OverviewChange>("/x/overview/watch");
    let Ok(changes) = timeout(SILENCE_TIMEOUT, opening).await else {
        return Ok(());
    };
    let mut changes = changes?;
    while let Some(change) = (timeout(SILENCE_TIMEOUT, changes.next()).await).unwrap_or(Ok(None))? {
        if event_tx
            .send(Event::Overview(Box::new(change)))
            .await
            .is_err()
        {
            break;
        }
    }
    Ok(())
}

/// Follows the log of one run. An unreadable log stays empty, since the row already shows what is
/// wrong with the container.
pub(super) async fn follow_log(client: Client, source: LogSource, event_tx: Sender<Event>) {
    sleep(LOG_DELAY).await;
    let query = LogQuery {
        tail: Some(TAIL_LINES),
        follow: Follow::Yes,
        ..LogQuery::default()
    };
    let Ok(mut reader) = LogReader::open(&client, source.container.as_str(), &query).await else {
        return;
    };
    while let Ok(Some(lines)) = reader.next().await {
        let event = Event::Log(source.clone(), lines);
        if event_tx.send(event).await.is_err() {
            return;
        }
    }
}

/// Sends a change, and returns a line that reports the result to the user.
pub(super) async fn request(client: &Client, change: &Change) -> String {
    let request = ServicesRequest {
        services: vec![change.service.clone()],
        replicas: change.replicas,
        ..ServicesRequest::default()
    };
    let path = stack_path(&change.stack, &format!("/{}", change.action));
    match client.send(Method::POST, &path, &request).await {
        Ok(()) => format!("requested: {}", change.text),
        Err(error) => format!("cannot {}: {error}", change.text),
    }
}
