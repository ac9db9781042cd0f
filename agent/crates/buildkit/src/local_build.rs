//! Collects a build's inputs from the client and translates BuildKit's options into wharfie's.
//!
//! Source: moby/buildkit, `frontend/dockerui/config.go`; `docs/reference/buildctl.md`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;
use tokio::task::JoinSet;
use wharfie_build_input::AttestationOptions;
use wharfie_build_input::BuildRequest;
use wharfie_build_input::TemporaryContext;
use wharfie_build_input::fetch::SourceCredentials;
use wharfie_build_input::requested_limits;
use wharfie_builder::Builder;
use wharfie_builder::large_context::Notice;
use wharfie_dockerfile::Dockerfile;
use wharfie_dockerfile::ignore::Patterns;
use wharfie_dockerfile::subrequest::{Answer, Subrequest};
use wharfie_model::content::SecretBytes;
use wharfie_model::notation::option::{parse_extra_host, parse_ulimit};
use wharfie_syntax::diagnostic::Color;
use wharfie_syntax::value::parse_bytes;

use crate::definition::{self, Definition, Origin, subdirectory};
use crate::file_sync::{self, Selection};
use crate::frontend_options::{below, parse_list, platforms};
use crate::grpc::Status;
use crate::job::SolveRequest;
use crate::session::Session;
use crate::target_input::TargetInputs;
use crate::{secrets, ssh};

/// The received files and secrets. They are removed on drop.
pub struct LocalFiles {
    pub context: PathBuf,
    /// Contents of the Dockerfile.
    pub text: String,
    /// Contents of the `.dockerignore` file.
    pub ignore: String,
    pub secrets: BTreeMap<String, SecretBytes>,
    /// Socket paths, keyed by SSH agent ID.
    pub ssh: BTreeMap<String, PathBuf>,
    policy: Option<String>,
    directory: TempDir,
    remote: Option<Arc<TemporaryContext>>,
    /// Named contexts that came from a URL.
    fetched: Vec<TemporaryContext>,
    /// Tasks that serve the sockets.
    listeners: JoinSet<()>,
}

impl LocalFiles {
    /// Receives the given paths from the client's context; an empty path selects the whole context.
    /// `notice` gets a warning if the context is large.
    pub async fn receive_context(
        &self,
        session: &Session,
        paths: &[String],
        notice: Option<Notice>,
    ) -> Result<(), Status> {
        if self.remote.is_some() {
            return Ok(());
        }
        let excludes = Patterns::parse(&self.ignore)
            .map_err(|error| Status::new(format!(".dockerignore, {error}")))?
            .lines();
        let selection = Selection {
            paths: if paths.iter().any(String::is_empty) {
                &[]
            } else {
                paths
            },
            excludes: &excludes,
            notice,
        };
        file_sync::receive(&session.channel, "context", selection, &self.context).await
    }

    /// Adds the secrets and the SSH agent needed by `ADD` URLs.
    pub async fn add_source_credentials(
        &mut self,
        session: &Session,
        request: &mut BuildRequest,
    ) -> Result<(), Status> {
        let (urls, sockets) = (request.source_urls(), self.directory.path().join("ssh"));
        let received = secrets::source_credentials(session, &urls, &sockets, &mut self.listeners);
        let SourceCredentials {
            secrets,
            ssh_agent,
            scope: _,
        } = received.await?;
        request.secrets.extend(secrets);
        let id = SourceCredentials::SSH_AGENT_ID.to_owned();
        request.ssh.extend(ssh_agent.map(|socket| (id, socket)));
        Ok(())
    }

    /// Returns a directory that is removed when this value is dropped.
    pub(crate) fn temporary(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the name of the client's source policy for the build, if any.
    pub(crate) fn policy(&self) -> Option<&str> {
        self.policy.as_deref()
    }
}

/// Receives the Dockerfile and the secrets it references. The context is received later by
/// [`LocalFiles::receive_context`].
pub async fn receive_files(
    builder: &Builder,
    session: &Session,
    origin: &Origin,
) -> Result<LocalFiles, Status> {
    let directory = builder.temporary_directory().map_err(cannot_store)?;
    let Definition {
        text,
        ignore,
        remote,
        policy,
    } = definition::receive(builder, session, origin, directory.path()).await?;
    let context = match &remote {
        Some(remote) => remote.files().to_owned(),
        None => subdirectory(directory.path(), "context")?,
    };

    let parsed = Dockerfile::parse(&origin.dockerfile, &text);
    let sockets = subdirectory(directory.path(), "ssh")?;
    let mut listeners = JoinSet::new();
    let mut ssh = BTreeMap::new();
    for id in parsed.mount_ids("ssh") {
        if let Some(path) = ssh::forward(&session.channel, &id, &sockets, &mut listeners).await? {
            ssh.insert(id, path);
        }
    }
    Ok(LocalFiles {
        context,
        text,
        ignore,
        secrets: secrets::receive(session, parsed.mount_ids("secret")).await?,
        ssh,
        policy,
        directory,
        remote,
        fetched: Vec::new(),
        listeners,
    })
}

fn cannot_store(error: std::io::Error) -> Status {
    Status::new(format!("cannot store the files: {error}"))
}

/// Creates a build request from the options of the `dockerfile.v0` frontend.
pub(crate) async fn build_request(
    builder: &Builder,
    session: &Session,
    options: &BTreeMap<String, String>,
    solve: &SolveRequest,
    inputs: &TargetInputs,
) -> Result<(BuildRequest, LocalFiles), Status> {
    let text = |name: &str| options.get(name).filter(|text| !text.is_empty());
    let origin = Origin::of_options(options);
    let mut files = receive_files(builder, session, &origin).await?;
    let (mut contexts, mut built_bases) = (BTreeMap::new(), BTreeMap::new());
    for (name, value) in below(options, "context:") {
        if let Some(images) = value
            .strip_prefix("input:")
            .and_then(|input| inputs.get(input))
        {
            contexts.insert(name.clone(), format!("docker-image://{name}"));
            built_bases.insert(name, images.clone());
            continue;
        }
        let value = match value.strip_prefix("local:") {
            Some(local) => {
                let name = format!("context-{}", contexts.len());
                let path = subdirectory(files.directory.path(), &name)?;
                file_sync::receive(&session.channel, local, Selection::default(), &path).await?;
                path.display().to_string()
            }
            None if value.starts_with("docker-image://") => value,
            None if value.starts_with("oci-layout://") => {
                return Err(Status::unimplemented(format!(
                    "wharfie cannot read the OCI layout of context {name} from this client: use `wharfie image build`"
                )));
            }
            None => {
                let fetched = definition::fetch_url(builder, session, &value, false).await;
                let fetched =
                    fetched.map_err(|error| Status::new(format!("context {name}: {error}")))?;
                let path = fetched.files().display().to_string();
                files.fetched.push(fetched);
                path
            }
        };
        contexts.insert(name, value);
    }
    let mut attestations = AttestationOptions::default();
    for (kind, value) in below(options, "attest:") {
        attestations.set(&kind, &value).map_err(Status::invalid)?;
    }
    let no_cache = options
        .get("no-cache")
        .map(|stages| stages.split(',').collect::<Vec<_>>());
    let stages = no_cache.iter().flatten().filter(|stage| !stage.is_empty());
    let stages: Vec<String> = stages.map(ToString::to_string).collect();
    let mut request = BuildRequest {
        context: files.context.clone(),
        dockerfile: origin.dockerfile.clone().into(),
        text: files.text.clone(),
        ignore: files.ignore.clone(),
        tags: solve.stored_names(),
        target: text("target").cloned(),
        args: below(options, "build-arg:"),
        labels: below(options, "label:"),
        platforms: platforms(options),
        contexts,
        built_bases,
        secrets: files.secrets.clone(),
        ssh: files.ssh.clone(),
        shm_size: (text("shm-size").map(|size| parse_bytes(size)).transpose())
            .map_err(|error| Status::invalid(format!("invalid shm-size: {error}")))?,
        ulimits: parse_list(text("ulimit"), parse_ulimit)?,
        limits: requested_limits(|name| text(name).cloned()).map_err(Status::invalid)?,
        cgroup_parent: text("cgroup-parent")
            .filter(|name| !name.is_empty())
            .cloned(),
        network: text("force-network-mode").cloned(),
        allowed: solve.entitlements.clone(),
        no_cache: no_cache.is_some() && stages.is_empty(),
        no_cache_filter: stages,
        pull: text("image-resolve-mode").is_some_and(|mode| mode == "pull"),
        hosts: parse_list(text("add-hosts"), parse_extra_host)?,
        attestations,
        // Clients repeat the annotations for each output.
        annotations: solve
            .outputs
            .first()
            .map(|output| output.annotations.clone())
            .unwrap_or_default(),
        ..BuildRequest::default()
    };
    files.add_source_credentials(session, &mut request).await?;
    Ok((request, files))
}

/// Responds to a query about the Dockerfile: `--check`, `--call`.
pub(crate) async fn answer(
    builder: &Builder,
    session: &Session,
    options: &BTreeMap<String, String>,
    question: Subrequest,
) -> Result<Answer, Status> {
    let directory = builder.temporary_directory().map_err(cannot_store)?;
    let origin = Origin::of_options(options);
    let definition = definition::receive(builder, session, &origin, directory.path()).await?;
    let request = BuildRequest {
        dockerfile: origin.dockerfile.into(),
        text: definition.text,
        target: options.get("target").cloned(),
        args: below(options, "build-arg:"),
        platforms: platforms(options),
        ..BuildRequest::default()
    };
    let answered = wharfie_build_input::answer(&request, question, Color::Plain);
    answered.map_err(|error| Status::new(format!("{error}\n{}", error.detail())))
}
