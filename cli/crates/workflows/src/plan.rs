//! Requests the plan of a deployment, prints it, and stores it in a file.

mod file;
mod text;

use hyper::Method;
use scheduler::plan::{self, Plan};
use wharfie_api_types::x::stack::{DeployRequest, PlanAnswer};
use wharfie_client::Client;
use wharfie_output as output;

pub use self::file::{read, write};
use crate::converge::stack_path;
use crate::error::CliError;

pub fn print(plan: &Plan) {
    print_before_builds(plan, &[]);
}

/// Prints a plan that was made with the current images of services that are yet to be built.
pub fn print_before_builds(plan: &Plan, unbuilt: &[String]) {
    output::result(output::printable::lines(&text::render(plan, unbuilt)));
}

/// Returns the services that run an image which the request has yet to build.
pub fn awaiting_builds(request: &DeployRequest) -> Vec<String> {
    let services = &request.stack.services;
    let built = request.unbuilt.iter().filter_map(|name| services.get(name));
    let images = Vec::from_iter(built.map(|service| &service.container.image));
    let users = (services.values()).filter(|service| images.contains(&&service.container.image));
    users.map(|service| service.name.clone()).collect()
}

/// Requests the node's plan for a deployment, or the reason it would be rejected.
pub async fn ask(client: &Client, request: &DeployRequest) -> Result<PlanAnswer, CliError> {
    let path = stack_path(&request.stack.name, "/plan");
    Ok(client.send_json(Method::POST, &path, request).await?)
}

/// Requests the plan from the node. A host without a node has no state to compare with.
pub async fn preview(
    client: Option<&Client>,
    request: &DeployRequest,
) -> Result<PlanAnswer, CliError> {
    let mut answer = match client {
        Some(client) => ask(client, request).await?,
        None => {
            let hostname = nix::unistd::gethostname().unwrap_or_default();
            let hostname = hostname.to_string_lossy().into_owned();
            let (stack, options) = (request.stack.clone(), request.options.clone());
            let plan = plan::on_new_host(hostname, stack, options);
            PlanAnswer {
                plan: plan.map_err(|error| CliError::new(error.to_string()))?,
                ..PlanAnswer::default()
            }
        }
    };
    // The node hides the stored values, but it does not know those that override them.
    let differences = (answer.plan.services.iter_mut()).flat_map(|it| &mut it.differences);
    for difference in differences.filter(|it| it.attribute != "image") {
        difference.after = (difference.after.as_deref()).map(|it| output::masked(it).into_owned());
    }
    for warning in &answer.warnings {
        output::note(format!("warning: {warning}"));
    }
    for service in &answer.unknown_readiness {
        output::note(format!(
            "{service}: its readiness cannot be known, because it has no health check and declares no port"
        ));
    }
    for transfer in &answer.transfers {
        let size = match transfer.bytes.map(output::decimal_size) {
            Some(size) if transfer.is_estimate => format!("up to about {size}"),
            Some(size) => size,
            None => "an unknown amount".to_owned(),
        };
        output::note(format!(
            "image {}: {size} to {}",
            transfer.image, transfer.node
        ));
    }
    Ok(answer)
}
