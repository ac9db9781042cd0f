//! The options of `context create` and `context update`.

use std::fs::File;
use std::path::PathBuf;

use anyhow::Context as _;
use wharfie_client::Endpoint;

use crate::contexts::{Definition, TlsPaths};
use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// Address of a manager, such as ssh://USER@HOST; repeat it for each manager of the cluster
    #[arg(long = "host", value_name = "ADDRESS")]
    hosts: Vec<Endpoint>,
    /// Set the endpoint as for Docker: host=ADDRESS,ca=PATH,cert=PATH,key=PATH
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    docker: Vec<String>,
    /// Description of the context
    #[arg(long)]
    description: Option<String>,
}

impl Options {
    /// Replaces the parts of a definition that the options set, and checks the result.
    pub(super) fn apply(self, mut definition: Definition) -> Result<Definition, CliError> {
        let mut hosts: Vec<String> = self.hosts.iter().map(Endpoint::to_string).collect();
        let mut tls = definition.tls.take().unwrap_or_default();
        for setting in &self.docker {
            match setting.split_once('=') {
                Some(("host", host)) => hosts.push(host.parse::<Endpoint>()?.to_string()),
                Some(("ca", path)) => tls.ca = Some(readable(path)?),
                Some(("cert", path)) => tls.cert = Some(readable(path)?),
                Some(("key", path)) => tls.key = Some(readable(path)?),
                Some(("skip-tls-verify", "false")) => {}
                Some(_) | None => {
                    return Err(CliError::new(format!(
                        "unsupported setting `{setting}` in --docker"
                    ))
                    .hint("Use host=ADDRESS, ca=PATH, cert=PATH and key=PATH."));
                }
            }
        }
        if !hosts.is_empty() {
            definition.hosts = hosts;
        }
        if let Some(description) = self.description {
            definition.description = description;
        }
        definition.tls = (tls != TlsPaths::default()).then_some(tls);
        definition.endpoints()?;
        Ok(definition)
    }
}

/// Returns the absolute path of a file, because the context is used from any directory.
fn readable(path: &str) -> Result<PathBuf, CliError> {
    File::open(path).with_context(|| format!("cannot read {path}"))?;
    Ok(std::path::absolute(path)?)
}
