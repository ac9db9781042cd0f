//! Locates a build's Dockerfile and context: in client directories, at a URL, or in an archive that
//! the client reads from stdin.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bollard_buildkit_proto::moby::upload::v1::BytesMessage;
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;
use tokio_util::io::SyncIoBridge;
use wharfie_build_input::{ContextOptions, TemporaryContext, read_context_file, read_dockerfile};
use wharfie_builder::Builder;
use wharfie_sys::error_chain::ErrorChain;

use crate::file_sync::{self, Selection};
use crate::frontend_options::below;
use crate::grpc::Status;
use crate::secrets;
use crate::session::Session;

/// Prefix of URLs that refer to the client's stdin.
const CLIENT_INPUT: &str = "http://buildkit-session/";
const BUFFER_BYTES: usize = 256 << 10;

/// The options that specify where the build's files are.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The path of the Dockerfile.
    pub dockerfile: String,
    /// The context URL, if the context is not a client directory.
    pub(crate) url: Option<String>,
    /// The context, if the client has sent it as an archive.
    pub(crate) archive: Option<Arc<TemporaryContext>>,
    /// Whether the client provides the Dockerfile even though the context is remote.
    pub(crate) has_own_dockerfile: bool,
    /// Whether a Git context keeps its `.git` directory.
    pub(crate) keep_git_dir: bool,
}

impl Origin {
    pub fn of_client(dockerfile: &str) -> Self {
        Self {
            dockerfile: dockerfile.to_owned(),
            ..Self::default()
        }
    }

    pub fn of_url(dockerfile: &str, url: &str) -> Self {
        Self {
            url: Some(url.to_owned()),
            ..Self::of_client(dockerfile)
        }
    }

    pub fn of_archive(dockerfile: &str, archive: Arc<TemporaryContext>) -> Self {
        Self {
            archive: Some(archive),
            ..Self::of_client(dockerfile)
        }
    }

    /// Source: moby/buildkit, `frontend/dockerui/context.go`.
    pub(crate) fn of_options(options: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| options.get(name).filter(|text| !text.is_empty()).cloned();
        Self {
            dockerfile: text("filename").unwrap_or_else(|| "Dockerfile".into()),
            url: text("context"),
            archive: None,
            has_own_dockerfile: text("dockerfilekey").is_some(),
            keep_git_dir: ContextOptions::keeps_git_dir(&below(options, "build-arg:")),
        }
    }
}

/// The files that define a build.
pub(crate) struct Definition {
    /// Contents of the Dockerfile.
    pub(crate) text: String,
    /// Contents of the `.dockerignore` file.
    pub(crate) ignore: String,
    /// The context, if it was fetched.
    pub(crate) remote: Option<Arc<TemporaryContext>>,
    /// The name of the build's source policy, if any.
    pub(crate) policy: Option<String>,
}

/// Receives the Dockerfile, and also the context if it is not a client directory.
pub(crate) async fn receive(
    builder: &Builder,
    session: &Session,
    origin: &Origin,
    temporary: &Path,
) -> Result<Definition, Status> {
    let missing = || {
        let dockerfile = &origin.dockerfile;
        Status::new(format!(
            "failed to read dockerfile: open {dockerfile}: no such file or directory"
        ))
    };
    let policy = format!("{}.rego", origin.dockerfile);
    let remote = match &origin.url {
        Some(url) => Some(Arc::new(match url.strip_prefix(CLIENT_INPUT) {
            Some(path) => receive_input(builder, session, path).await?,
            None => fetch_url(builder, session, url, origin.keep_git_dir).await?,
        })),
        None => origin.archive.clone(),
    };
    if let Some(fetched) = &remote
        && !origin.has_own_dockerfile
    {
        let texts = read_dockerfile(fetched.files(), &origin.dockerfile);
        let (text, ignore) = texts
            .map_err(|error| Status::new(error.to_string()))?
            .ok_or_else(missing)?;
        let has_policy = read(fetched.files(), &policy)?.is_some();
        return Ok(Definition {
            text,
            ignore,
            remote,
            policy: has_policy.then_some(policy),
        });
    }
    let definition = subdirectory(temporary, "definition")?;
    let own_ignore = format!("{}.dockerignore", origin.dockerfile);
    let paths = [
        origin.dockerfile.clone(),
        own_ignore.clone(),
        policy.clone(),
    ];
    let selection = Selection {
        paths: &paths,
        ..Selection::default()
    };
    file_sync::receive(&session.channel, "dockerfile", selection, &definition).await?;
    let text = read(&definition, &origin.dockerfile)?.ok_or_else(missing)?;
    let ignore = match (read(&definition, &own_ignore)?, &remote) {
        (Some(ignore), _) => ignore,
        (None, Some(remote)) => read(remote.files(), ".dockerignore")?.unwrap_or_default(),
        (None, None) => {
            let shared = subdirectory(temporary, "ignore")?;
            let paths = [".dockerignore".to_owned()];
            let selection = Selection {
                paths: &paths,
                ..Selection::default()
            };
            file_sync::receive(&session.channel, "context", selection, &shared).await?;
            read(&shared, ".dockerignore")?.unwrap_or_default()
        }
    };
    let has_policy = read(&definition, &policy)?.is_some();
    Ok(Definition {
        text,
        ignore,
        remote,
        policy: has_policy.then_some(policy),
    })
}

/// Fetches a context, with the client's credentials for its URL.
pub(crate) async fn fetch_url(
    builder: &Builder,
    session: &Session,
    url: &str,
    keep_git_dir: bool,
) -> Result<TemporaryContext, Status> {
    let url = TemporaryContext::url(url);
    let (sockets, mut listeners) = (
        builder.temporary_directory().map_err(local)?,
        JoinSet::new(),
    );
    let urls = std::slice::from_ref(&url);
    let credentials = secrets::source_credentials(session, urls, sockets.path(), &mut listeners);
    let options = ContextOptions {
        credentials: credentials.await?,
        keep_git_dir,
    };
    let directory = builder.temporary_directory().map_err(local)?;
    let fetched = TemporaryContext::fetch(&url, &options, directory).await;
    fetched.map_err(|error| Status::new(ErrorChain(&error).to_string()))
}

/// Receives a context that the client reads from its standard input.
async fn receive_input(
    builder: &Builder,
    session: &Session,
    path: &str,
) -> Result<TemporaryContext, Status> {
    let directory = builder.temporary_directory().map_err(local)?;
    let path = format!("/{path}");
    let metadata = [("urlpath", path.as_str()), ("urlhost", "buildkit-session")];
    let method = "/moby.upload.v1.Upload/Pull";
    let (output, mut pieces) = session
        .channel
        .stream::<BytesMessage, _>(method, &metadata)?;
    output.end();
    let (reader, mut writer) = tokio::io::duplex(BUFFER_BYTES);
    let unpacking = async {
        let received = TemporaryContext::receive(SyncIoBridge::new(reader), directory).await;
        received.map_err(|error| Status::new(ErrorChain(&error).to_string()))
    };
    let receiving = async {
        while let Some(BytesMessage { data }) = pieces.next().await? {
            // Bytes after the end of an archive are skipped.
            let _ = writer.write_all(&data).await;
        }
        drop(writer);
        Ok(())
    };
    let (context, ()) = tokio::try_join!(unpacking, receiving)?;
    Ok(context)
}

pub(crate) fn subdirectory(directory: &Path, name: &str) -> Result<std::path::PathBuf, Status> {
    let path = directory.join(name);
    std::fs::create_dir(&path).map_err(local)?;
    Ok(path)
}

fn local(error: std::io::Error) -> Status {
    Status::new(format!("cannot store the files: {error}"))
}

/// Reads a file in `directory`. Symlinks must not resolve to other files on this host.
fn read(directory: &Path, name: &str) -> Result<Option<String>, Status> {
    read_context_file(directory, name).map_err(|error| Status::new(error.to_string()))
}
