//! Tells a deployer what a command would do to a stack that others deploy too, before anything is built or changed.

use std::path::Path;

use wharfie_api_types::x::stack::Preflight;
use wharfie_compose::Project;
use wharfie_compose_files::checkout;
use wharfie_model::commit::{Commit, short_commit};
use wharfie_model::stack::Stack;
use wharfie_output as output;

use crate::consent::Consent;
use crate::error::CliError;
use crate::project::{Context, ServiceSelection, Used};

/// Returns the commit that the project is from.
///
/// # Errors
///
/// Fails unless the user accepts an older commit than the running one, and other values than the stored ones.
pub fn check(
    context: &Context,
    project: &Project,
    selection: ServiceSelection<'_>,
    consent: Consent,
) -> Result<Option<Commit>, CliError> {
    let stack = &project.stack;
    let directory = Path::new(&stack.working_dir);
    let is_remote = context.is_remote()?;
    let commit = (stack.config_files.first()).map(|file| context.commit_of(file.as_ref()));
    if let Some(Err(error)) = commit.as_ref().filter(|_| is_remote) {
        output::note(format!(
            "warning: the deployment records no commit: {error}"
        ));
    }
    let commit = commit.and_then(|it| it.ok()?);
    let Some(preflight) = context.preflight() else {
        return Ok(commit);
    };
    let name = &stack.name;
    if let Some(url) = &preflight.source {
        output::note(format!(
            "warning: stack {name} is deployed from {url}, whose next commit replaces what you deploy. To prevent that, run `wharfie source pause {name}`."
        ));
    }
    if let Some(risk) = lost_commit(directory, commit.as_ref(), preflight) {
        // On the node's own host, developers go back and forth between commits, as they do with Docker.
        // A source follows its reference, and has nobody to ask.
        let asks = is_remote && !preflight.is_source;
        let consent = if asks { consent } else { Consent::Given };
        consent.require(
            context,
            &risk,
            "Update your checkout, or use `wharfie rollback`.",
        )?;
    }
    check_overrides(context, selection, Used::Project, consent)?;
    // Otherwise nobody would notice a misspelled path.
    for file in context
        .stood_in_for()
        .iter()
        .filter(|_| !context.is_quiet())
    {
        let file = file.strip_prefix(directory).unwrap_or(file).display();
        output::note(format!(
            "Using the cluster's variables for {file}, which is not checked in"
        ));
    }
    for (file, names) in context.local_variables(directory) {
        output::note(format!(
            "warning: only your {} has {}, so other deployers drop that. Store variables with `wharfie env set`.",
            file.strip_prefix(directory).unwrap_or(&file).display(),
            names.join(", ")
        ));
    }
    Ok(commit)
}

/// Asks before stored variables are overridden. A build needs that too, because a later `up` deploys it.
///
/// # Errors
///
/// Fails unless the user accepts the other values.
pub fn check_overrides(
    context: &Context,
    selection: ServiceSelection<'_>,
    used: Used,
    consent: Consent,
) -> Result<(), CliError> {
    if context.preflight().is_none_or(|it| it.variables.is_empty()) {
        return Ok(());
    }
    let names = context.overridden(selection, used)?.join(", ");
    if names.is_empty() {
        return Ok(());
    }
    consent.require(
        context,
        &format!("your environment or --env-file overrides the cluster's value of {names}"),
        "Unset the variable, or store the new value with `wharfie env set`.",
    )
}

/// Describes how a deployment would undo the running commit. Deployers may rewrite their own history.
fn lost_commit(directory: &Path, own: Option<&Commit>, preflight: &Preflight) -> Option<String> {
    let running = preflight.commit.as_ref()?;
    let theirs = format!(
        "commit {}, which {} has deployed",
        short_commit(&running.id),
        preflight.by
    );
    match own {
        Some(own) if checkout::is_older(directory, own, running) => Some(format!(
            "commit {} is older than {theirs}",
            short_commit(&own.id)
        )),
        Some(own) if !checkout::lacks(directory, own, running) => None,
        Some(_) | None => {
            (!preflight.is_own).then(|| format!("your files do not descend from {theirs}"))
        }
    }
}

/// Names the files and the open ports of a deployment to another machine, where an override for development does harm.
pub fn print_exposure(context: &Context, stack: &Stack) -> Result<(), CliError> {
    if !context.is_remote()? || context.is_quiet() {
        return Ok(());
    }
    context.announce();
    let files = stack.config_files.iter().map(|file| {
        let path = Path::new(file);
        path.strip_prefix(&stack.working_dir)
            .unwrap_or(path)
            .display()
            .to_string()
    });
    let files = Vec::from_iter(files);
    let is_discovered = context.global.files.is_empty()
        && !context.project_environment()?.contains_key("COMPOSE_FILE");
    match files.as_slice() {
        [main, automatic] if is_discovered => output::note(format!(
            "warning: deploying {main} merged with {automatic}, which was found automatically. To leave it out, add `-f {main}`."
        )),
        files => output::note(format!("Deploying {}", files.join(" merged with "))),
    }
    let ports = open_ports(stack);
    if !ports.is_empty() {
        output::note(format!("Open to every address: {}", ports.join(", ")));
    }
    Ok(())
}

/// Returns the published ports that have neither a host address nor `source_ranges`, such as `5432/tcp (db)`.
fn open_ports(stack: &Stack) -> Vec<String> {
    let mut open = Vec::new();
    for (name, service) in &stack.services {
        for port in &service.container.ports {
            let is_open = port.host_ip.is_none_or(|ip| ip.is_unspecified());
            if is_open && port.source_ranges.is_unrestricted() {
                let number = match port.published {
                    Some((first, last)) if first == last => first.to_string(),
                    Some((first, last)) => format!("{first}-{last}"),
                    None => "a random port".to_owned(),
                };
                open.push(format!("{number}/{} ({name})", port.protocol.as_str()));
            }
        }
    }
    open.dedup();
    open
}
