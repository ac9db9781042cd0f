//! `cluster init USER@HOST`: installs wharfie on a host, makes it a cluster, and selects that
//! cluster as the current context.

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::x::cluster::{InitRequest, Tokens};
use wharfie_client::SshAddress;
use wharfie_model::node::Role;
use wharfie_output as output;

use crate::commands::CommandResult;
use crate::contexts::ContextStore;
use crate::error::CliError;
use crate::hosts::{self, Programs, Setup, ports, undo_on_failure};
use crate::project::Context;

/// `name` is the name of the context.
pub(super) async fn init(
    context: &Context,
    address: &SshAddress,
    name: Option<String>,
    programs: &Programs,
    request: InitRequest,
) -> CommandResult {
    let name = name.unwrap_or_else(|| address.host().to_owned());
    let setups = [Setup::check(address).await?];
    let [setup] = &setups;
    let endpoint = setup.host.endpoint();
    let known = ContextStore::open(context)?.hosts(&name);
    if (known.as_ref()).is_some_and(|hosts| !hosts.contains(&endpoint)) {
        let error = CliError::new(format!("the context {name} exists, and has other hosts"));
        return Err(error.hint(format!(
            "Choose another name with --name, or run `wharfie context rm {name}`."
        )));
    }
    if context.global.dry_run {
        setup.describe();
        output::would(format!("initialize a cluster on {address} if it has none"));
        return Err(CliError::dry_run(format!("use the context {name}")));
    }
    let work = make_manager(context, setup, programs, request);
    undo_on_failure(context, &setups, work).await?;
    setup.warn_about_boot();
    let mut contexts = ContextStore::open(context)?;
    if known.is_none() {
        contexts.set(&name, vec![endpoint])?;
    }
    contexts.make_current(&name)?;
    output::line(format!("The current context is now {name}."));
    output::line("Add hosts with `wharfie node add USER@HOST`, and deploy with `wharfie up -d`.");
    if std::env::var_os("WHARFIE_HOST").is_some() {
        output::note("warning: WHARFIE_HOST is set, and overrides the current context");
    }
    Ok(ExitCode::SUCCESS)
}

async fn make_manager(
    context: &Context,
    setup: &Setup,
    programs: &Programs,
    mut request: InitRequest,
) -> Result<(), CliError> {
    let (host, address) = (&setup.host, setup.host.address());
    let client = host.client(context);
    let info = setup.install(context, programs).await?;
    match info.role {
        Some(Role::Worker) => {
            let error = CliError::new(format!("{address} is a worker of cluster {}", info.id));
            return Err(error.hint("Name a manager, or run `wharfie leave` on that host first."));
        }
        Some(Role::Manager) => {
            setup.commit();
            if let (Some(wanted), Some(known)) = (&request.advertise, info.address)
                && is_other_address(wanted, known)
            {
                let error = format!("{address} is already a manager, and advertises {known}");
                return Err(CliError::new(error).hint(format!(
                    "Omit --advertise-addr. To start over with another address, run `wharfie -H ssh://{address} leave --force` first."
                )));
            }
            output::line(format!(
                "{address} is already a manager of cluster {}.",
                info.id
            ));
        }
        None => {
            ports::check_alone(host).await?;
            // A server often has several addresses, among which the node does not guess.
            if request.advertise.is_none() && request.listen.is_none() {
                request.advertise = host.reached_at().map(|address| address.to_string());
            }
            let init = client.send_json(Method::POST, "/x/cluster/init", &request);
            let tokens: Tokens = setup.commit_with(init).await?;
            let addresses: Vec<String> = tokens.addresses.iter().map(ToString::to_string).collect();
            output::line(format!(
                "Cluster {} initialized: {address} is its manager, at {}.",
                tokens.cluster,
                addresses.join(", ")
            ));
        }
    }
    let recorded = hosts::record_address(&client, &info.node, address).await;
    recorded.map_err(|error| host.blame(error))
}

/// Only the host could resolve the name of an interface, so a name never differs.
fn is_other_address(wanted: &str, known: SocketAddr) -> bool {
    wanted.parse().is_ok_and(|it: IpAddr| it != known.ip())
        || wanted.parse().is_ok_and(|it: SocketAddr| it != known)
}
