//! `--tlsverify` and its files: mutual TLS, where both sides of a TCP connection present a
//! certificate.

use std::path::PathBuf;

use clap::builder::FalseyValueParser;
use wharfie_client::{Endpoint, TLS_PORT, with_port};
use wharfie_sys::tls_files::TlsFiles;

/// TLS options, named as in `dockerd` and `docker`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsArgs {
    /// Use TLS and verify the remote
    #[arg(long, env = "DOCKER_TLS_VERIFY", hide_env = true, value_parser = FalseyValueParser::new())]
    pub tlsverify: bool,
    /// Trust certs signed only by this CA [default: ~/.docker/ca.pem]
    #[arg(long, value_name = "PATH")]
    pub tlscacert: Option<PathBuf>,
    /// Path to TLS certificate file [default: ~/.docker/cert.pem]
    #[arg(long, value_name = "PATH")]
    pub tlscert: Option<PathBuf>,
    /// Path to TLS key file [default: ~/.docker/key.pem]
    #[arg(long, value_name = "PATH")]
    pub tlskey: Option<PathBuf>,
}

impl TlsArgs {
    pub fn files(&self) -> TlsFiles {
        let directory = default_directory();
        let file = |given: &Option<PathBuf>, name: &str| {
            given.clone().unwrap_or_else(|| directory.join(name))
        };
        TlsFiles {
            ca: file(&self.tlscacert, "ca.pem"),
            certificate: file(&self.tlscert, "cert.pem"),
            key: file(&self.tlskey, "key.pem"),
        }
    }

    /// Returns the address, with TLS enabled if it is a TCP address.
    pub fn secure(&self, endpoint: Endpoint) -> Endpoint {
        match endpoint {
            Endpoint::Tcp(address) if self.tlsverify => Endpoint::Tls {
                address: with_port(&address, TLS_PORT),
                files: self.files(),
            },
            Endpoint::Https { address, ca } => Endpoint::Https {
                address,
                ca: self.tlscacert.clone().or(ca),
            },
            endpoint => endpoint,
        }
    }
}

/// Source: docker/cli `cli/flags/options.go`.
fn default_directory() -> PathBuf {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let configured = variable("DOCKER_CERT_PATH").or_else(|| variable("DOCKER_CONFIG"));
    match configured {
        Some(path) => path.into(),
        None => PathBuf::from(variable("HOME").unwrap_or_default()).join(".docker"),
    }
}
