//! Registry hosts: TLS or plain HTTP, trusted certificates, and Docker Hub mirrors.
//!
//! | has a directory in `certs.d` | is on loopback, or an insecure registry | connection |
//! |---|---|---|
//! | yes | | TLS; the directory's CAs are trusted in addition to the system CAs |
//! | no | yes | plain HTTP |
//! | no | no | TLS; the system CAs |
//!
//! The directory is `/etc/wharfie/certs.d/HOST[:PORT]`, or otherwise Docker's under `/etc/docker`.
//! In it, `*.crt` files are certificate authorities, and `NAME.cert` with `NAME.key` is the client
//! certificate. It is read for each pull, so changes take effect immediately.
//!
//! Source: docs.docker.com, "Verify repository client with certificates".

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use reqwest::{Certificate, Identity, Url};

use super::super::reference::Reference;
use crate::error::registry::RegistryError;

/// The configuration of registry hosts on this machine.
#[derive(Clone, Debug)]
pub struct RegistryHosts {
    /// The `certs.d` directories, the first one with certificates of a host wins.
    directories: Vec<PathBuf>,
    /// `host`, `host:port` or a subnet of registries without TLS.
    insecure: BTreeSet<String>,
    /// `https://HOST[:PORT]`, asked in this order before Docker Hub itself.
    mirrors: Vec<Url>,
}

/// The transport to one registry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Transport {
    PlainHttp,
    /// TLS with this directory's certificates, if any, in addition to the system's.
    Tls(Option<PathBuf>),
}

/// The certificates in a directory of `certs.d`.
#[derive(Default)]
pub(super) struct Certificates {
    pub(super) authorities: Vec<Certificate>,
    pub(super) identity: Option<Identity>,
}

impl RegistryHosts {
    /// Returns the hosts as configured on this machine. `insecure` lists registries without TLS, as
    /// `host`, `host:port` or a subnet in CIDR notation.
    pub fn of_system(insecure: impl IntoIterator<Item = String>) -> Self {
        Self {
            directories: vec!["/etc/wharfie/certs.d".into(), "/etc/docker/certs.d".into()],
            insecure: insecure.into_iter().collect(),
            mirrors: Vec::new(),
        }
    }

    /// Adds mirrors of Docker Hub. Invalid URLs are skipped.
    #[must_use]
    pub fn with_mirrors<'a>(mut self, mirrors: impl IntoIterator<Item = &'a str>) -> Self {
        self.mirrors = mirrors
            .into_iter()
            .filter_map(|mirror| mirror.parse().ok())
            .collect();
        self
    }

    /// Returns the mirrors to try before this image's registry.
    pub(crate) fn mirrors(&self, reference: &Reference) -> &[Url] {
        match reference.registry() {
            "docker.io" => &self.mirrors,
            _ => &[],
        }
    }

    /// Returns the directory with a host's certificates.
    pub(super) fn directory(&self, host: &str) -> Option<PathBuf> {
        let mut directories = self.directories.iter().map(|parent| parent.join(host));
        directories.find(|directory| directory.is_dir())
    }

    pub(super) fn transport(&self, reference: &Reference) -> Transport {
        let registry = reference.registry();
        match self.directory(registry) {
            Some(directory) => Transport::Tls(Some(directory)),
            None if reference.is_loopback() || self.is_insecure(registry) => Transport::PlainHttp,
            None => Transport::Tls(None),
        }
    }

    /// A subnet matches only a registry that is named by its address: DNS must not turn off TLS.
    fn is_insecure(&self, registry: &str) -> bool {
        let address = (registry.parse().map(|it: SocketAddr| it.ip()))
            .or_else(|_| registry.trim_matches(['[', ']']).parse::<IpAddr>());
        let mut subnets = (self.insecure.iter()).filter_map(|it| it.parse::<IpNet>().ok());
        self.insecure.contains(registry)
            || address.is_ok_and(|address| subnets.any(|subnet| subnet.contains(&address)))
    }
}

impl Certificates {
    /// Reads all certificates of a directory.
    ///
    /// # Errors
    ///
    /// [`RegistryError::Certificate`] for a file that cannot be read or parsed, and for a client
    /// certificate without its key. None is skipped: the administrator put it there to be used.
    pub(super) fn read(directory: &Path) -> Result<Self, RegistryError> {
        let mut certificates = Self::default();
        let unreadable = |source: io::Error| refused(directory, source);
        for entry in fs::read_dir(directory).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("crt") => certificates.authorities.extend(authorities(&path)?),
                Some("cert") => certificates.identity = Some(identity(&path)?),
                _ => {}
            }
        }
        Ok(certificates)
    }
}

fn authorities(path: &Path) -> Result<Vec<Certificate>, RegistryError> {
    let authorities =
        Certificate::from_pem_bundle(&read(path)?).map_err(|error| refused(path, error))?;
    if authorities.is_empty() {
        return Err(refused(path, "it contains no certificate"));
    }
    Ok(authorities)
}

fn identity(path: &Path) -> Result<Identity, RegistryError> {
    let mut pem = read(path)?;
    pem.push(b'\n');
    pem.extend(read(&path.with_extension("key"))?);
    Identity::from_pem(&pem).map_err(|error| refused(path, error))
}

fn read(path: &Path) -> Result<Vec<u8>, RegistryError> {
    fs::read(path).map_err(|error| refused(path, error))
}

fn refused(
    path: &Path,
    cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> RegistryError {
    RegistryError::Certificate {
        path: path.to_owned(),
        cause: cause.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_for_loopback_and_insecure_registries_only() {
        let scratch = tempfile::tempdir().unwrap();
        let (ours, dockers) = (scratch.path().join("ours"), scratch.path().join("dockers"));
        for directory in [
            "ours/both:5000",
            "dockers/both:5000",
            "dockers/127.0.0.1:5000",
        ] {
            fs::create_dir_all(scratch.path().join(directory)).unwrap();
        }
        let hosts = RegistryHosts {
            directories: vec![ours.clone(), dockers.clone()],
            insecure: ["lab.example.org:5000", "10.1.0.0/16"]
                .map(str::to_owned)
                .into(),
            mirrors: Vec::new(),
        };
        let check = |image: &str, expected: Transport| {
            let transport = hosts.transport(&image.parse().unwrap());
            assert_eq!(transport, expected, "{image}");
        };
        check("app", Transport::Tls(None));
        check("lab.example.org:5000/app", Transport::PlainHttp);
        check("lab.example.org/app", Transport::Tls(None));
        check("sub.lab.example.org:5000/app", Transport::Tls(None));
        check("10.1.2.3:5000/app", Transport::PlainHttp);
        check("10.1.2.3/app", Transport::PlainHttp);
        check("10.2.2.3:5000/app", Transport::Tls(None));
        check("localhost:5000/app", Transport::PlainHttp);
        check(
            "127.0.0.1:5000/app",
            Transport::Tls(Some(dockers.join("127.0.0.1:5000"))),
        );
        check(
            "both:5000/app",
            Transport::Tls(Some(ours.join("both:5000"))),
        );
    }

    #[test]
    fn the_error_names_the_file_that_is_not_a_certificate() {
        let scratch = tempfile::tempdir().unwrap();
        let check = |name: &str, content: &str, expected: &str| {
            let path = scratch.path().join(name);
            fs::write(&path, content).unwrap();
            let error = Certificates::read(scratch.path())
                .err()
                .unwrap()
                .to_string();
            assert!(error.contains(expected), "{error}");
            fs::remove_file(path).unwrap();
        };
        assert!(
            Certificates::read(scratch.path())
                .unwrap()
                .authorities
                .is_empty()
        );
        check("ca.crt", "nonsense", "ca.crt");
        check("me.cert", "nonsense", "me.key");
    }
}
