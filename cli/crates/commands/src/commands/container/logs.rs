//! `container logs`: prints one container's output verbatim.

use std::process::ExitCode;

use http_body_util::BodyExt as _;
use jiff::Timestamp;
use wharfie_client::{Demultiplexer, Framing, escape, url};
use wharfie_output as output;

use crate::commands::logs::{Tail, parse_tail};
use crate::deploy;
use crate::error::{CliError, CommandResult};
use crate::log;
use crate::project::Context;

/// Fetch the logs of a container
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Number of lines to show from the end of the logs
    #[arg(short = 'n', long, default_value = "all", value_parser = parse_tail)]
    tail: Tail,
    /// Show logs since timestamp (e.g. 2026-01-02T13:23:37Z) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show logs before a timestamp (e.g. 2026-01-02T13:23:37Z) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    container: String,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let now = Timestamp::now();
        let time = |text: &Option<String>| -> Result<Option<String>, CliError> {
            let time = text.as_deref().map(|text| log::parse_time(text, now));
            Ok(time.transpose()?.map(log::unix))
        };
        let (since, until) = (time(&self.since)?, time(&self.until)?);
        let tail = self
            .tail
            .map_or("all".to_owned(), |lines| lines.to_string());
        let mut query = vec![("stdout", "1"), ("stderr", "1"), ("tail", tail.as_str())];
        query.extend(since.iter().map(|since| ("since", since.as_str())));
        query.extend(until.iter().map(|until| ("until", until.as_str())));
        query.extend(self.timestamps.then_some(("timestamps", "1")));
        query.extend(self.follow.then_some(("follow", "1")));
        let client = context.client().await?;
        let path = format!("/containers/{}/logs", escape(&self.container));
        let print = async {
            let (mut body, framing) = client.open_logs(&url(&path, &query)).await?;
            let mut demultiplexer = Demultiplexer::default();
            while let Some(frame) = body.frame().await {
                let Ok(bytes) = frame?.into_data() else {
                    continue;
                };
                match framing {
                    Framing::Raw => output::raw_stdout(&bytes),
                    Framing::Multiplexed => demultiplexer.print(&bytes),
                }
            }
            Ok::<_, CliError>(ExitCode::SUCCESS)
        };
        deploy::cancellable(print).await
    }
}
