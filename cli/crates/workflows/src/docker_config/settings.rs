//! The settings in Docker's `config.json` that change what a command does.
//!
//! Source: docs.docker.com, "Use a proxy server with the Docker CLI", and "Docker CLI configuration file properties".

use std::collections::BTreeMap;

use serde::Deserialize;
use wharfie_client::Endpoint;
use wharfie_output::template::RowFormat;

use crate::error::CliError;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClientSettings {
    /// By the address of a daemon, or `default`.
    proxies: BTreeMap<String, Proxies>,
    ps_format: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Proxies {
    #[serde(rename = "httpProxy")]
    http: String,
    #[serde(rename = "httpsProxy")]
    https: String,
    #[serde(rename = "ftpProxy")]
    ftp: String,
    #[serde(rename = "allProxy")]
    all: String,
    #[serde(rename = "noProxy")]
    exceptions: String,
}

impl ClientSettings {
    /// Returns the variables that containers and builds on a node get unless they have their own, such as `HTTP_PROXY`
    /// and `http_proxy`.
    pub fn proxy_variables(&self, node: &Endpoint) -> Vec<(String, String)> {
        let own = self.proxies.get(&node.to_string());
        let Some(proxies) = own.or_else(|| self.proxies.get("default")) else {
            return Vec::new();
        };
        let variables = [
            ("HTTP_PROXY", &proxies.http),
            ("HTTPS_PROXY", &proxies.https),
            ("FTP_PROXY", &proxies.ftp),
            ("ALL_PROXY", &proxies.all),
            ("NO_PROXY", &proxies.exceptions),
        ];
        let set = variables.into_iter().filter(|(_, value)| !value.is_empty());
        set.flat_map(|(name, value)| {
            [name.to_owned(), name.to_lowercase()].map(|it| (it, value.clone()))
        })
        .collect()
    }

    /// Returns the format of `ps` without `--format`.
    pub fn ps_format(&self) -> Result<RowFormat, CliError> {
        let parsed = self.ps_format.parse().map_err(CliError::from);
        parsed.map_err(|error| error.context("invalid `psFormat` in Docker's config.json"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxies_of_a_node_replace_the_default_ones() {
        let text =
            r#"{"proxies": {"default": {"httpProxy": "a"}, "tcp://b:2376": {"noProxy": "b"}}}"#;
        let settings: ClientSettings = serde_json::from_str(text).unwrap();
        let of = |node: &str| {
            let variables = settings.proxy_variables(&node.parse().unwrap());
            Vec::from_iter(
                variables
                    .iter()
                    .map(|(name, value)| format!("{name}={value}")),
            )
        };
        assert_eq!(of("unix:///socket"), ["HTTP_PROXY=a", "http_proxy=a"]);
        assert_eq!(of("tcp://b:2376"), ["NO_PROXY=b", "no_proxy=b"]);
    }
}
