//! `image send`: copies an image, with all its platforms, to another host without a registry.
//!
//! ```text
//! other node: which layers exist? ─► this node: an archive with deltas of the others ─► other node: load
//! ```

use std::io;
use std::process::ExitCode;

use http_body_util::BodyExt as _;
use hyper::Method;
use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_api_types::x::image::{Inventory, InventoryRequest};
use wharfie_client::{ApiError, Client, Endpoint, url};
use wharfie_model::quantity::plural;
use wharfie_output as output;

use crate::commands::CommandResult;
use crate::deploy;
use crate::error::CliError;
use crate::project::Context;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    image: String,
    /// USER@HOST for SSH, or an address as accepted by -H
    host: String,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let address = if self.host.contains("://") {
            self.host.clone()
        } else {
            format!("ssh://{}", self.host)
        };
        let other = context.connect(context.secure(address.parse::<Endpoint>()?));
        let client = context.client().await?;
        let mut query = vec![("image", self.image.as_str())];
        let path = url("/x/images/transfer/layers", &query);
        let layers: Vec<String> = client.get(&path).await?;
        let known = known_layers(&other, &layers).await?;
        let sent = layers.len().saturating_sub(known.len());
        let total = plural(layers.len(), "layer");
        context.unless_dry_run(format!("send {sent} of {total} to {}", self.host))?;
        query.extend(known.iter().map(|layer| ("known", layer.as_str())));
        let bases = delta_bases(&other, &self.image, &layers).await?;
        query.extend(bases.as_ref().map(|_| ("delta", "1")));
        let mut with_bases = query.clone();
        with_bases.extend(bases.iter().flatten().map(|base| ("base", base.as_str())));
        let sending = async {
            match transfer(&client, &other, &with_bases).await {
                // A base may have been pruned or damaged.
                Err(_) if with_bases != query => {
                    output::note(
                        "warning: the transfer of deltas has failed; sending whole layers",
                    );
                    transfer(&client, &other, &query).await
                }
                result => result,
            }
        };
        deploy::cancellable(sending).await?;
        output::note(format!("sent {sent} of {total}"));
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns the layers that the other node already has. Docker Engine does not report them, so it
/// receives all layers.
async fn known_layers(other: &Client, layers: &[String]) -> Result<Vec<String>, ApiError> {
    let query: Vec<_> = layers
        .iter()
        .map(|layer| ("layer", layer.as_str()))
        .collect();
    let known = other
        .get_optional(&url("/x/images/transfer/known", &query))
        .await?;
    Ok(known.unwrap_or_default())
}

async fn transfer(from: &Client, to: &Client, query: &[(&str, &str)]) -> Result<(), CliError> {
    let archive = from
        .fetch(Method::GET, &url("/x/images/transfer", query))
        .await?
        .into_body();
    let body = archive.map_err(io::Error::other).boxed();
    let headers = [("Content-Type", "application/x-tar".to_owned())];
    let mut lines = to
        .post_lines::<ProgressMessage>("/images/load?quiet=1", &headers, Some(body))
        .await?;
    while let Some(line) = lines.next().await? {
        if !line.error.is_empty() {
            return Err(CliError::new(line.error));
        }
        output::result(&line.stream);
    }
    Ok(())
}

/// Returns the other node's bases for deltas, or `None` if it does not accept deltas.
async fn delta_bases(
    other: &Client,
    name: &str,
    layers: &[String],
) -> Result<Option<Vec<String>>, ApiError> {
    let request = InventoryRequest {
        name: name.to_owned(),
        layers: layers.to_vec(),
    };
    match other
        .send_json(Method::POST, "/x/images/inventory", &request)
        .await
    {
        Err(error) if error.status() == Some(404) => Ok(None),
        response => response.map(|inventory: Inventory| Some(inventory.bases)),
    }
}
