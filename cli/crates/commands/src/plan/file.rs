//! The file written by `plan --out`: the deployment with its exact images, and the state it was
//! planned against.
//!
//! The file contains secret values, so only its owner can read it. It contains no registry
//! credentials.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use wharfie_api_types::x::stack::{DeployRequest, PlanAnswer};

use crate::error::CliError;

pub(crate) fn write(
    path: &Path,
    mut request: DeployRequest,
    answer: &PlanAnswer,
) -> Result<(), CliError> {
    request.registry_auth = None;
    request.options.planned_base = Some(answer.plan.base.clone());
    request.pins.clone_from(&answer.pins);
    let text = serde_json::to_vec(&request)?;
    let write = || {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(path)?.write_all(&text)
    };
    write().map_err(|error| CliError::new(format!("cannot write {}: {error}", path.display())))
}

/// # Errors
///
/// Returns [`CliError`] if the file cannot be read or is not a plan.
pub(crate) fn read(path: &Path) -> Result<DeployRequest, CliError> {
    let text = std::fs::read(path)
        .map_err(|error| CliError::new(format!("cannot read {}: {error}", path.display())))?;
    let request: Option<DeployRequest> = serde_json::from_slice(&text).ok();
    request
        .filter(|request| request.options.planned_base.is_some())
        .ok_or_else(|| {
            CliError::new(format!("{} is not a plan file", path.display()))
                .hint("Create one with `wharfie plan --out FILE`.")
        })
}
