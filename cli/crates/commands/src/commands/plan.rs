//! `plan`: shows what `up` would change, or the effect of losing a node. `up --dry-run` does the
//! same.
//!
//! ```text
//! plan --out FILE ─► FILE ─► up --plan-file FILE      applies exactly that plan, or fails
//! ```

use std::path::PathBuf;
use std::process::ExitCode;

use scheduler::plan::Plan;
use wharfie_api_types::x::stack::{DeployRequest, PlanAnswer};
use wharfie_client::escape;
use wharfie_output as output;

use super::CommandResult;
use super::resource::ListFormat;
use super::up::{self, Pull, parse_scale};
use crate::consent::Consent;
use crate::converge::stack_path;
use crate::error::CliError;
use crate::plan;
use crate::project::Context;

/// Exit code with `--exit-code` when `up` would change something.
const CHANGES: u8 = 3;

/// Show what `up` would change, without changing anything
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Build images first, and plan with the results
    #[arg(long, conflicts_with = "without")]
    build: bool,
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    force_recreate: bool,
    /// If containers already exist, don't recreate them
    #[arg(long)]
    no_recreate: bool,
    /// Recreate anonymous volumes instead of retrieving data from the previous containers
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Don't start linked services
    #[arg(long)]
    no_deps: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Scale SERVICE to NUM instances. Overrides the scale setting in the Compose file; may be repeated
    #[arg(long, value_name = "SERVICE=NUM", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
    /// Pull image before running [default: each service's policy]
    #[arg(long, value_enum)]
    pull: Option<Pull>,
    /// Show what happens to the stack if this node is lost
    #[arg(long, value_name = "NODE", conflicts_with_all = ["out", "scale", "services"])]
    without: Option<String>,
    /// Write the plan to a file, for `up --plan-file`
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// With --build or --out, override stored variables without asking; with --out, also accept an older commit
    #[arg(short, long)]
    yes: bool,
    /// Exit with status 3 if there are changes
    #[arg(long)]
    exit_code: bool,
    /// Format the output
    #[arg(long, value_enum, default_value = "table")]
    format: ListFormat,
    /// Services to plan for [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let (plan, unbuilt) = match &self.without {
            Some(node) => (without_node(context, node).await?, Vec::new()),
            None => self.deployment(context).await?,
        };
        match self.format {
            ListFormat::Table => plan::print_before_builds(&plan, &unbuilt),
            ListFormat::Json => output::line(serde_json::to_string(&plan)?),
        }
        if self.exit_code && (plan.has_changes() || !unbuilt.is_empty()) {
            return Ok(ExitCode::from(CHANGES));
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Also returns the services whose images are yet to be built.
    async fn deployment(&self, context: &Context) -> Result<(Plan, Vec<String>), CliError> {
        let up = up::Args {
            force_recreate: self.force_recreate,
            no_recreate: self.no_recreate,
            renew_anon_volumes: self.renew_anon_volumes,
            no_deps: self.no_deps,
            remove_orphans: self.remove_orphans,
            scale: self.scale.clone(),
            pull: self.pull,
            services: self.services.clone(),
            ..up::Args::default()
        };
        let builds = self.build && !context.global.dry_run;
        let built = if builds {
            up.build_images(context, Consent::of(self.yes, "--yes"))
                .await?
        } else {
            Vec::new()
        };
        let up = up::Args {
            build: self.build && !builds,
            no_build: builds,
            ..up
        };
        // A saved plan is applied without further questions.
        let consent = Consent::of(self.yes || self.out.is_none(), "--yes");
        let (client, request) = up.planned_request(context, consent).await?;
        let request = DeployRequest { built, ..request };
        let answer = plan::preview(client.as_ref(), &request).await?;
        let unbuilt = plan::awaiting_builds(&request);
        if let Some(path) = &self.out {
            if context.global.dry_run {
                output::would(format!("write {}", path.display()));
            } else {
                plan::write(context, path, request, &answer)?;
            }
        }
        Ok((answer.plan, unbuilt))
    }
}

async fn without_node(context: &Context, node: &str) -> Result<Plan, CliError> {
    let project = context.project_names()?.name;
    let client = context.client().await?;
    let path = stack_path(&project, &format!("/without/{}", escape(node)));
    let answer: PlanAnswer = client.get(&path).await?;
    Ok(answer.plan)
}
