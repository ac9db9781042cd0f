//! `dashboard`: a live view of all stacks, containers, nodes and rollouts in the terminal.
//!
//! ```text
//! keys ───────────────┐
//! [`sources`]: state ─┼─► Event ─► [`model`] (pure) ─┬─► [`view`] (pure) ─► terminal
//!              logs ──┘                              └─► a change that the user has confirmed ─► node
//! ```

mod model;
mod rows;
mod sources;
#[cfg(test)]
mod tests;
mod view;

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::time::Duration;

use ratatui::DefaultTerminal;
use serde::de::IgnoredAny;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use wharfie_api_types::x::ui::SESSION_PATH;
use wharfie_api_types::x::ui::SessionRights;
use wharfie_client::Client;
use wharfie_output as output;

use self::model::{Effect, Event, Model};
use super::CommandResult;
use crate::error::CliError;
use crate::project::Context;

/// Capacity of the event queue. A container that logs faster than the view consumes lines gets
/// backpressure.
const EVENT_QUEUE_LEN: usize = 64;
/// Interval between two frames.
const FRAME_INTERVAL: Duration = Duration::from_millis(30);

/// Show a live view of services, containers, nodes, rollouts and logs in the terminal
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only rows that contain this text, such as the name of a stack
    filter: Option<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        if !io::stdin().is_terminal() || !output::stdout_is_terminal() {
            return Err(CliError::new("the dashboard needs a terminal").hint(
                "`wharfie ps`, `wharfie node ls` and `wharfie events` print the same information as plain text.",
            ));
        }
        let client = context.node().await?;
        // Only managers have data to show. The error lists which nodes are managers.
        let _: Vec<IgnoredAny> = client.get("/x/nodes").await?;
        // Only token-authenticated addresses have sessions.
        let rights: Option<SessionRights> = client.get_optional(SESSION_PATH).await?;
        let mut terminal = ratatui::try_init()?;
        let mut model = Model::new(self.filter.unwrap_or_default());
        model.is_read_only = rights.is_some_and(|rights| rights.is_read_only);
        let result = show(&mut terminal, &client, model).await;
        // The terminal may be gone.
        let _ = terminal.show_cursor().and_then(|()| ratatui::try_restore());
        result?;
        Ok(ExitCode::SUCCESS)
    }
}

async fn show(terminal: &mut DefaultTerminal, client: &Client, mut model: Model) -> io::Result<()> {
    let (event_tx, mut event_rx) = mpsc::channel(EVENT_QUEUE_LEN);
    sources::read_keys(event_tx.clone())?;
    tokio::spawn(sources::follow_overview(client.clone(), event_tx.clone()));
    // The terminal must be restored.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut quit = signal(SignalKind::quit())?;
    // Dropping the set ends its streams.
    let mut logs = JoinSet::new();
    let mut events = Vec::new();
    loop {
        terminal.draw(|frame| view::draw(frame, &model))?;
        tokio::time::sleep(FRAME_INTERVAL).await;
        tokio::select! {
            _ = event_rx.recv_many(&mut events, EVENT_QUEUE_LEN) => {}
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
            _ = hangup.recv() => return Ok(()),
            _ = quit.recv() => return Ok(()),
        }
        for event in events.drain(..) {
            match model.update(event) {
                Some(Effect::Quit) => return Ok(()),
                Some(Effect::Request(change)) => {
                    let (client, event_tx) = (client.clone(), event_tx.clone());
                    tokio::spawn(async move {
                        let outcome = sources::request(&client, &change).await;
                        let _ = event_tx.send(Event::Answer(outcome)).await;
                    });
                }
                None => {}
            }
        }
        if let Some(wanted) = model.follow_selection() {
            drop(std::mem::take(&mut logs));
            for source in wanted {
                logs.spawn(sources::follow_log(
                    client.clone(),
                    source,
                    event_tx.clone(),
                ));
            }
        }
    }
}
