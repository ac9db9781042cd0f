//! `source add`: the options of a source. Secrets are read from files, so they appear in no command line.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use hyper::Method;
use wharfie_api_types::x::source::{NewSource, SourceView};
use wharfie_client::Client;
use wharfie_compose_files::disk::read_text;
use wharfie_model::cluster::Secret;
use wharfie_model::scope::Grant;
use wharfie_model::source::{SourceSecrets, SourceSpec};
use wharfie_output as output;
use wharfie_syntax::value::parse_duration;

use super::{SOURCES, path};
use crate::commands::env;
use crate::error::CliError;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Name of the source, and of its stack
    name: String,
    /// URL of the repository, as for `git clone`
    url: String,
    /// Branch, tag, full commit ID, or a pattern such as 'v*' for the tag with the highest version; HEAD is the default branch
    #[arg(long = "ref", value_name = "REF", default_value = "HEAD")]
    reference: String,
    /// Compose file in the repository; may be repeated [default: compose.yaml]
    #[arg(short = 'f', long = "file", value_name = "PATH")]
    compose_files: Vec<String>,
    /// Deploy a commit only if it changes this path of the repository; may be repeated
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    /// Time between two polls; 0 to rely on webhooks
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_seconds)]
    interval: u32,
    /// Time limit for building and rolling out a commit
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = parse_seconds)]
    timeout: u32,
    /// Allow something outside the stack, as for `token create`; may be repeated
    #[arg(long, value_name = "GRANT")]
    allow: Vec<Grant>,
    /// Store a variable for the stack, like `env set`; may be repeated
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// Store the variables of a file, like `env import`
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Also check out the submodules
    #[arg(long)]
    recurse_submodules: bool,
    /// File with an access token, or with `USER:TOKEN`, for an HTTPS URL
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with a private key that has no passphrase, for an SSH URL
    #[arg(long, value_name = "FILE")]
    ssh_key_file: Option<PathBuf>,
    /// File with the SSH keys of the server [default: trust the key that it presents now]
    #[arg(long, value_name = "FILE")]
    known_hosts_file: Option<PathBuf>,
    /// File with the secret that signs webhooks
    #[arg(long, value_name = "FILE")]
    webhook_secret_file: Option<PathBuf>,
    /// Replace all options of the source, if it exists
    #[arg(long)]
    replace: bool,
}

impl Args {
    /// Adds the source, and returns its name.
    pub(super) async fn run(&self, client: &Client) -> Result<String, CliError> {
        let request = self.request()?;
        if self.token_file.is_some() && self.url.starts_with("http://") {
            output::note("warning: the token is sent without encryption: use an HTTPS URL");
        }
        client.send(Method::POST, SOURCES, &request).await?;
        let source: SourceView = client.get(&path(&self.name)).await?;
        if let (None, Some(keys)) = (&self.known_hosts_file, &source.known_hosts) {
            output::note(format!(
                "The source trusts this host key: {}",
                keys.trim_end()
            ));
        }
        if let Some(url) = &source.webhook_url {
            output::note(format!("Send webhooks to {url}"));
        } else if source.has_webhook {
            output::note(format!(
                "Send webhooks to {}/webhook, at the address of the web UI. To give it one, run `wharfie cluster update --ui-domain DOMAIN`.",
                path(&self.name)
            ));
        }
        Ok(source.name)
    }

    fn request(&self) -> Result<NewSource, CliError> {
        let secret = |file: &Option<PathBuf>| -> Result<Option<Secret>, CliError> {
            let text = file.as_deref().map(read).transpose()?;
            Ok(text.map(|text| Secret::new(text.trim())))
        };
        let mut variables = self
            .env_file
            .as_deref()
            .map(env::read)
            .transpose()?
            .unwrap_or_default();
        variables.extend(env::parse(&self.env)?);
        Ok(NewSource {
            name: self.name.clone(),
            spec: SourceSpec {
                url: self.url.clone(),
                reference: self.reference.clone(),
                paths: self.paths.clone(),
                files: self.compose_files.clone(),
                has_submodules: self.recurse_submodules,
                interval_seconds: self.interval,
                timeout_seconds: self.timeout,
                grants: self.allow.iter().cloned().collect(),
            },
            secrets: SourceSecrets {
                token: secret(&self.token_file)?,
                ssh_key: secret(&self.ssh_key_file)?,
                known_hosts: self.known_hosts_file.as_deref().map(read).transpose()?,
                webhook: secret(&self.webhook_secret_file)?,
            },
            variables,
            replace: self.replace,
        })
    }
}

fn read(file: &Path) -> Result<String, CliError> {
    let text = File::open(file).and_then(read_text);
    Ok(text.with_context(|| format!("cannot read {}", file.display()))?)
}

fn parse_seconds(text: &str) -> anyhow::Result<u32> {
    if text == "0" {
        return Ok(0);
    }
    let duration = parse_duration(text)?;
    anyhow::ensure!(duration.subsec_nanos() == 0, "use whole seconds");
    u32::try_from(duration.as_secs()).context("the duration is too long")
}
