//! The file written by `plan --out`: the deployment with its exact images, and the state it was
//! planned against.
//!
//! The file contains the secrets that come from files and variables, so only its owner can read it.
//! It contains no registry credentials, and only a digest of each secret that comes from a command.
//! It does not name the commands either: they are read from the Compose files again, so that a plan
//! from elsewhere cannot run a program.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use wharfie_api_types::x::stack::{DeployRequest, PlanAnswer};
use wharfie_compose::{Purpose, Resources, Steps};
use wharfie_model::sha256::Sha256;

use crate::error::CliError;
use crate::project::{Context, ServiceSelection, Warnings};

#[derive(Serialize, Deserialize)]
struct PlanFile {
    request: DeployRequest,
    /// The SHA-256 digests of the secrets that `request` leaves out, by their key.
    secret_digests: BTreeMap<String, [u8; 32]>,
}

pub fn write(
    context: &Context,
    path: &Path,
    mut request: DeployRequest,
    answer: &PlanAnswer,
) -> Result<(), CliError> {
    request.registry_auth = None;
    request.options.planned_base = Some(answer.plan.base.clone());
    request.pins.clone_from(&answer.pins);
    let mut secret_digests = BTreeMap::new();
    for (key, secret) in &mut request.stack.secrets {
        if let Some(content) = secret
            .content
            .take_if(|_| context.secret_commands.has_run(key))
        {
            secret_digests.insert(key.clone(), Sha256::digest(content));
        }
    }
    let text = serde_json::to_vec(&PlanFile {
        request,
        secret_digests,
    })?;
    let write = || {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(path)?.write_all(&text)
    };
    write().map_err(|error| CliError::new(format!("cannot write {}: {error}", path.display())))
}

/// # Errors
///
/// Returns [`CliError`] if the file cannot be read or is not a plan, or if the command of a secret
/// no longer prints what was planned.
pub fn read(context: &Context, path: &Path) -> Result<DeployRequest, CliError> {
    let text = std::fs::read(path)
        .map_err(|error| CliError::new(format!("cannot read {}: {error}", path.display())))?;
    let file: Option<PlanFile> = serde_json::from_slice(&text).ok();
    let file = file
        .filter(|file| file.request.options.planned_base.is_some())
        .ok_or_else(|| {
            CliError::new(format!("{} is not a plan file", path.display()))
                .hint("Create one with `wharfie plan --out FILE`.")
        })?;
    if file.secret_digests.is_empty() {
        return Ok(file.request);
    }
    with_secrets(context, file)
}

/// Runs the commands of the secrets that the plan leaves out.
fn with_secrets(context: &Context, mut file: PlanFile) -> Result<DeployRequest, CliError> {
    let steps = Steps {
        purpose: Purpose::Name,
        resources: Resources::All,
        resolve_environment: false,
        check_consistency: false,
        ..Steps::default()
    };
    let project = context.load(ServiceSelection::ALL, steps, Warnings::Hidden);
    let project =
        project.map_err(|error| error.context("the plan needs the commands of its secrets"))?;
    for (key, secret) in &mut file.request.stack.secrets {
        let Some(digest) = file.secret_digests.get(key) else {
            continue;
        };
        let command = project.secret_commands.get(key).ok_or_else(|| {
            CliError::new(format!(
                "the plan needs the command of secret `{key}`, but the Compose files have none"
            ))
            .hint("Apply the plan with the Compose files that it was made from.")
        })?;
        let output = context.secret_commands.output(command)?;
        if Sha256::digest(output.reveal()) != *digest {
            return Err(CliError::new(format!(
                "secret `{key}` has changed since the plan was made"
            ))
            .hint("Make a new plan with `wharfie plan --out FILE`."));
        }
        secret.content = Some(output.reveal().to_vec());
    }
    Ok(file.request)
}
