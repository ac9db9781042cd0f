//! Finds the program for a host: the running binary, or the one in a release's archive.
//!
//! A release is a directory or URL with `SHA256SUMS`, which names archives such as
//! `wharfie-0.1.0-linux-arm64.tar.gz`. No archive is opened before its checksum has been verified.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::read::GzDecoder;
use reqwest::Url;
use thiserror::Error;
use tokio::sync::OnceCell;
use wharfie_image::Digest;
use wharfie_sys::http_client;

use super::facts::Architecture;
use crate::error::CliError;
use crate::project::Context;

const CHECKSUMS: &str = "SHA256SUMS";
/// Where the install script puts the release, relative to the directory of the client.
const INSTALLED_RELEASE: &str = "../lib/wharfie";
/// Files are held in memory. This is several times the size of a debug build.
const MAX_SIZE: u64 = 1 << 30;
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REDIRECTS: usize = 5;

#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    /// Location of the release's archives and SHA256SUMS [default: this program, or the archives
    /// that were installed with it]
    #[arg(long, value_name = "DIRECTORY|URL", value_parser = Location::parse)]
    from: Option<Location>,
}

impl ReleaseArgs {
    pub fn is_given(&self) -> bool {
        self.from.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Directory(PathBuf),
    Url(Url),
}

#[derive(Debug, Error)]
enum ReleaseError {
    #[error("expected a directory, or an https:// URL")]
    Location,
    #[error("cannot read {}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot download {name}")]
    Download {
        name: String,
        source: reqwest::Error,
    },
    #[error("{0} is larger than 1 GiB")]
    TooLarge(String),
    #[error("SHA256SUMS names no archive for linux-{0}")]
    NoArchive(&'static str),
    #[error("SHA256SUMS names several archives for linux-{0}")]
    SeveralArchives(&'static str),
    #[error("{0} does not match its checksum in SHA256SUMS")]
    Checksum(String),
    #[error("cannot unpack `wharfie` from {name}")]
    Unpack { name: String, source: io::Error },
}

/// The programs that hosts may get. Each is loaded once, when the first host needs it.
pub struct Programs {
    from: Option<Location>,
    /// Whether the running binary contains the node, as opposed to only the client.
    has_node: bool,
    own: OnceCell<Vec<u8>>,
    amd64: OnceCell<Vec<u8>>,
    arm64: OnceCell<Vec<u8>>,
}

impl Programs {
    pub fn new(context: &Context, args: ReleaseArgs) -> Self {
        Self {
            from: args.from,
            has_node: context.can_start_node,
            own: OnceCell::new(),
            amd64: OnceCell::new(),
            arm64: OnceCell::new(),
        }
    }

    /// Returns the running binary, if it is worth trying on such a host.
    pub(super) async fn own(&self, architecture: Architecture) -> Result<Option<&[u8]>, CliError> {
        let fits =
            self.has_node && Architecture::of_machine(std::env::consts::ARCH) == Some(architecture);
        if self.from.is_some() || !fits {
            return Ok(None);
        }
        let path = std::env::current_exe()?;
        let program = self.own.get_or_try_init(|| read(&path)).await?;
        Ok(Some(program.as_slice()))
    }

    /// Returns the program in the release's archive.
    pub(super) async fn released(&self, architecture: Architecture) -> Result<&[u8], CliError> {
        let location = match &self.from {
            Some(location) => location.clone(),
            None => {
                let client = std::env::current_exe()?.canonicalize()?;
                Location::Directory(client.with_file_name(INSTALLED_RELEASE))
            }
        };
        let cell = match architecture {
            Architecture::Amd64 => &self.amd64,
            Architecture::Arm64 => &self.arm64,
        };
        let program = cell
            .get_or_try_init(|| location.program(architecture))
            .await;
        program.map(Vec::as_slice).map_err(|error| {
            let hint = match error {
                ReleaseError::Checksum(_) | ReleaseError::Unpack { .. } => {
                    "The release is damaged. Download it again."
                }
                _ => "Name the directory or URL of a release with --from.",
            };
            CliError::from(error)
                .context(format!("no program for linux-{}", architecture.as_str()))
                .hint(hint)
        })
    }
}

impl Location {
    fn parse(text: &str) -> Result<Self, ReleaseError> {
        if !text.contains("://") {
            return Ok(Self::Directory(text.into()));
        }
        let url = Url::parse(text).map_err(|_| ReleaseError::Location)?;
        // The checksums come from the same place, so only TLS protects a program that root will run.
        let is_local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
        match url.scheme() {
            "https" => Ok(Self::Url(url)),
            "http" if is_local => Ok(Self::Url(url)),
            _ => Err(ReleaseError::Location),
        }
    }

    async fn program(&self, architecture: Architecture) -> Result<Vec<u8>, ReleaseError> {
        let checksums = self.fetch(CHECKSUMS).await?;
        let checksums = String::from_utf8_lossy(&checksums);
        let (checksum, name) = find_archive(&checksums, architecture)?;
        let archive = self.fetch(name).await?;
        if Digest::of(&archive).hex() != checksum {
            return Err(ReleaseError::Checksum(name.to_owned()));
        }
        unpack(&archive).map_err(|source| ReleaseError::Unpack {
            name: name.to_owned(),
            source,
        })
    }

    async fn fetch(&self, name: &str) -> Result<Vec<u8>, ReleaseError> {
        match self {
            Self::Directory(directory) => read(&directory.join(name)).await,
            Self::Url(base) => download(base, name).await,
        }
    }
}

async fn read(path: &Path) -> Result<Vec<u8>, ReleaseError> {
    let content = tokio::fs::read(path).await;
    content.map_err(|source| ReleaseError::Read {
        path: path.to_owned(),
        source,
    })
}

async fn download(base: &Url, name: &str) -> Result<Vec<u8>, ReleaseError> {
    let failed = |source: reqwest::Error| ReleaseError::Download {
        name: name.to_owned(),
        // The URL may have a password or a signature in it.
        source: source.without_url(),
    };
    let mut url = base.clone();
    url.set_path(&format!("{}/{name}", base.path().trim_end_matches('/')));
    let client = http_client::builder()
        .redirect(reqwest::redirect::Policy::limited(MAX_REDIRECTS))
        .https_only(base.scheme() == "https")
        .connect_timeout(READ_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .build()
        .map_err(failed)?;
    let response = client.get(url).send().await.map_err(failed)?;
    let mut response = response.error_for_status().map_err(failed)?;
    let mut content = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        content.extend_from_slice(&chunk);
        if content.len() as u64 > MAX_SIZE {
            return Err(ReleaseError::TooLarge(name.to_owned()));
        }
    }
    Ok(content)
}

/// Returns the checksum and the name of an archive, from the output of sha256sum(1).
fn find_archive(checksums: &str, architecture: Architecture) -> Result<(&str, &str), ReleaseError> {
    let suffix = format!("-linux-{}.tar.gz", architecture.as_str());
    let mut archives = checksums.lines().filter_map(|line| {
        let (checksum, name) = line.split_once(' ')?;
        let name = name.trim_start_matches([' ', '*']).trim_start_matches("./");
        let version = name.strip_prefix("wharfie-")?.strip_suffix(&suffix)?;
        // The archive of the client alone has a word where this one has its version.
        let is_version = version.starts_with(|c: char| c.is_ascii_digit());
        (is_version && !version.contains('/')).then_some((checksum, name))
    });
    match (archives.next(), archives.next()) {
        (Some(archive), None) => Ok(archive),
        (Some(_), Some(_)) => Err(ReleaseError::SeveralArchives(architecture.as_str())),
        (None, _) => Err(ReleaseError::NoArchive(architecture.as_str())),
    }
}

fn unpack(archive: &[u8]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Archive::new(GzDecoder::new(archive));
    for entry in archive.entries()? {
        let mut entry = entry?;
        if !matches!(&*entry.path_bytes(), b"wharfie" | b"./wharfie") {
            continue;
        }
        if entry.size() > MAX_SIZE {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut program = Vec::new();
        entry.read_to_end(&mut program)?;
        return Ok(program);
    }
    Err(io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use flate2::write::GzEncoder;

    use super::*;

    const NAME: &str = "wharfie-0.2.0-linux-arm64.tar.gz";

    fn archive() -> Vec<u8> {
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::fast()));
        for (name, content) in [("LICENSE", "terms"), ("wharfie", "program")] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content.as_bytes())
                .unwrap();
        }
        tar.into_inner().unwrap().finish().unwrap()
    }

    /// Returns the program for arm64, or the error. `SUM` stands for the archive's checksum.
    async fn load(checksums: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let checksums = checksums.replace("SUM", &Digest::of(&archive()).hex());
        std::fs::write(directory.path().join(CHECKSUMS), checksums).unwrap();
        std::fs::write(directory.path().join(NAME), archive()).unwrap();
        let location = Location::Directory(directory.path().to_owned());
        match location.program(Architecture::Arm64).await {
            Ok(program) => String::from_utf8(program).unwrap(),
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test]
    async fn takes_the_program_from_the_verified_archive_of_the_architecture() {
        let others = "0  wharfie-0.2.0-linux-amd64.tar.gz\n\
                      0  wharfie-client-0.2.0-linux-arm64.tar.gz\n";
        assert_eq!(load(&format!("{others}SUM  {NAME}\n")).await, "program");
        assert_eq!(
            load(&format!("0  {NAME}\n")).await,
            format!("{NAME} does not match its checksum in SHA256SUMS")
        );
        assert_eq!(
            load(others).await,
            "SHA256SUMS names no archive for linux-arm64"
        );
        assert_eq!(
            load(&format!("SUM  {NAME}\n0  wharfie-0.1.0-linux-arm64.tar.gz")).await,
            "SHA256SUMS names several archives for linux-arm64"
        );
    }

    #[test]
    fn a_program_is_not_downloaded_in_plaintext() {
        assert!(Location::parse("http://example.com/0.1.0").is_err());
        assert!(Location::parse("https://example.com/0.1.0").is_ok());
        assert!(Location::parse("http://127.0.0.1:8000").is_ok());
    }
}
