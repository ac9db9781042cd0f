//! `image build`: builds an image from a Dockerfile, as `docker build` does.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use wharfie_build_input::BuildRequest;
use wharfie_build_input::TemporaryContext;
use wharfie_build_input::set_limit;
use wharfie_model::notation::option::{parse_extra_host, parse_ulimit};
use wharfie_model::notation::variable;
use wharfie_output as output;
use wharfie_syntax::value::parse_bytes;

use super::{CommandResult, push};
use crate::args::ProgressMode;
use crate::build::call::Call;
use crate::build::destination::{self, Destination};
use crate::build::metadata;
use crate::build::progress::BuildProgress;
use crate::build::{
    SentContexts, add_caches, add_secret, add_ssh, apply_arguments, build, fetch_context,
    fetched_dockerfile, read_dockerfile, read_ignore, receive_context,
};
use crate::deploy;
use crate::error::CliError;
use crate::progress::Progress;
use crate::project::Context;

/// Build an image from a Dockerfile
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name and optionally a tag (format: "name:tag")
    #[arg(short, long, value_name = "NAME")]
    tag: Vec<String>,
    /// Name of the Dockerfile (default: "PATH/Dockerfile"), `-` for STDIN
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Set the target build stage to build
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Set build-time variables; a name without a value takes it from the environment
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Additional build contexts (e.g., name=path, name=docker-image://alpine, name=oci-layout://path, name=URL)
    #[arg(long, value_name = "NAME=CONTEXT")]
    build_context: Vec<String>,
    /// Set type of progress output
    #[arg(long, value_enum, env = "BUILDKIT_PROGRESS", hide_env = true)]
    progress: Option<ProgressMode>,
    /// Add annotation to the image
    #[arg(long, value_name = "[manifest,index:]KEY=VALUE")]
    annotation: Vec<String>,
    /// Set metadata for an image
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Do not use cache when building the image
    #[arg(long)]
    no_cache: bool,
    /// Do not cache specified stages
    #[arg(long, value_name = "STAGE", value_delimiter = ',')]
    no_cache_filter: Vec<String>,
    /// Always attempt to pull all referenced images
    #[arg(long)]
    pull: bool,
    /// Set target platform for build; multiple platforms produce a multi-platform image
    #[arg(
        long,
        value_name = "OS/ARCH",
        value_delimiter = ',',
        env = "DOCKER_DEFAULT_PLATFORM",
        hide_env = true
    )]
    platform: Vec<String>,
    /// Secret to expose to the build (format: "id=mysecret[,src=/local/secret]")
    #[arg(long, value_name = "SECRET")]
    secret: Vec<String>,
    /// SSH agent socket to expose to the build, as `default`, ID=SOCKET or ID=KEY
    #[arg(long, value_name = "SSH")]
    ssh: Vec<String>,
    /// Set the networking mode for the "RUN" instructions during build
    #[arg(long, value_name = "default|none|host")]
    network: Option<String>,
    /// Add a custom host-to-IP mapping (format: "host:ip")
    #[arg(long, value_name = "HOST:IP")]
    add_host: Vec<String>,
    /// Allow extra privileged entitlement (e.g., "network.host", "security.insecure")
    #[arg(long, value_name = "ENTITLEMENT", value_delimiter = ',', value_parser = ["network.host", "security.insecure"], hide_possible_values = true)]
    allow: Vec<String>,
    /// Shared memory size for build containers
    #[arg(long, value_name = "BYTES")]
    shm_size: Option<String>,
    /// Ulimit options, as `NAME=SOFT[:HARD]`
    #[arg(long, value_name = "ULIMIT")]
    ulimit: Vec<String>,
    /// Resource limits for build containers (format: "memory=2g", "cpu-quota=50000")
    #[arg(long, value_name = "NAME=VALUE")]
    resource: Vec<String>,
    /// Set the parent cgroup for the "RUN" instructions during build
    #[arg(long, value_name = "CGROUP")]
    cgroup_parent: Option<String>,
    #[command(flatten)]
    limits: Limits,
    /// Suppress the build output and print image ID on success
    #[arg(short, long)]
    quiet: bool,
    /// Write the image ID to a file
    #[arg(long, value_name = "FILE")]
    iidfile: Option<PathBuf>,
    /// Write build result metadata to a file
    #[arg(long, value_name = "FILE")]
    metadata_file: Option<PathBuf>,
    /// Set method for evaluating build ("check", "outline", "targets")
    #[arg(long, value_name = "METHOD", default_value = "build", alias = "print")]
    call: String,
    /// Shorthand for "--call=check"
    #[arg(long)]
    check: bool,
    /// Push the image under all of its names
    #[arg(long)]
    push: bool,
    /// External cache sources (e.g., "user/app:cache", "type=local,src=path/to/dir")
    #[arg(long, value_name = "CACHE")]
    cache_from: Vec<String>,
    /// Cache export destinations (e.g., "user/app:cache", "type=local,dest=path/to/dir")
    #[arg(long, value_name = "CACHE")]
    cache_to: Vec<String>,
    /// Attestation parameters (format: "type=provenance,mode=max")
    #[arg(long, value_name = "ATTESTATION")]
    attest: Vec<String>,
    /// Shorthand for "--attest=type=provenance"
    #[arg(long, value_name = "true|false|mode=max")]
    provenance: Option<String>,
    /// Shorthand for "--attest=type=sbom"
    #[arg(long, value_name = "true|false")]
    sbom: Option<String>,
    /// Output destination (format: "type=local,dest=path")
    #[arg(short, long, value_name = "OUTPUT")]
    output: Vec<String>,
    #[command(flatten)]
    accepted: Accepted,
    /// Build context: a directory, the URL of a Git repository or an archive, or `-` for STDIN
    path: PathBuf,
}

/// Legacy equivalents of `--resource`.
#[derive(Debug, clap::Args)]
struct Limits {
    /// Memory limit
    #[arg(short, long, hide = true)]
    memory: Option<String>,
    /// Swap limit equal to memory plus swap
    #[arg(long, hide = true, allow_hyphen_values = true)]
    memory_swap: Option<String>,
    /// CPU shares (relative weight)
    #[arg(short, long, hide = true)]
    cpu_shares: Option<String>,
    /// Limit the CPU CFS period
    #[arg(long, hide = true)]
    cpu_period: Option<String>,
    /// Limit the CPU CFS quota
    #[arg(long, hide = true)]
    cpu_quota: Option<String>,
    /// CPUs in which to allow execution
    #[arg(long, hide = true)]
    cpuset_cpus: Option<String>,
    /// Memory nodes in which to allow execution
    #[arg(long, hide = true)]
    cpuset_mems: Option<String>,
}

impl Limits {
    fn named(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [
            ("memory", &self.memory),
            ("memory-swap", &self.memory_swap),
            ("cpu-shares", &self.cpu_shares),
            ("cpu-period", &self.cpu_period),
            ("cpu-quota", &self.cpu_quota),
            ("cpuset-cpus", &self.cpuset_cpus),
            ("cpuset-mems", &self.cpuset_mems),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value.as_deref()?)))
    }
}

/// Docker options that request the default behavior, or that BuildKit also ignores.
#[derive(Debug, clap::Args)]
struct Accepted {
    /// Has no effect: builds leave nothing behind
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    rm: Option<bool>,
    /// Has no effect: builds leave nothing behind
    #[arg(long, hide = true)]
    force_rm: bool,
    /// Has no effect: the context is sent as is
    #[arg(long, hide = true)]
    compress: bool,
    /// Has no effect: the image is always stored
    #[arg(long, hide = true)]
    load: bool,
    /// Has no effect: the node is the only builder
    #[arg(long, hide = true, value_parser = ["default"])]
    builder: Option<String>,
    /// Has no effect, as with BuildKit
    #[arg(long, hide = true)]
    squash: bool,
    /// Has no effect, as with BuildKit
    #[arg(long, hide = true)]
    isolation: Option<String>,
    /// Has no effect, as with BuildKit
    #[arg(long, hide = true)]
    security_opt: Vec<String>,
}

impl Accepted {
    fn warn(&self) {
        for (name, is_set) in [
            ("squash", self.squash),
            ("isolation", self.isolation.is_some()),
            ("security-opt", !self.security_opt.is_empty()),
        ] {
            if is_set {
                output::note(format!("warning: --{name} has no effect, as with BuildKit"));
            }
        }
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let (request, _temporary) = self.request().await?;
        let call = if self.check {
            Some(Call::CHECK)
        } else {
            Call::parse(&self.call).map_err(CliError::new)?
        };
        if let Some(call) = call {
            return call.run(&request, context.color());
        }
        let outputs = self.output.iter().map(|text| Destination::parse(text));
        let outputs: Vec<Destination> = outputs.collect::<Result<_, _>>().map_err(CliError::new)?;
        let names = destination::Names::of(&self.tag, self.push, &outputs)?;
        let goes_elsewhere =
            !self.push && !outputs.is_empty() && !outputs.iter().any(Destination::is_stored);
        let mut request = request;
        if !goes_elsewhere {
            request.tags = names.stored;
        }
        self.accepted.warn();
        if context.global.dry_run {
            output::would(format!("build {}", self.path.display()));
            (request.tags.iter()).for_each(|tag| output::would(format!("tag the image as {tag}")));
            (names.pushed.iter()).for_each(|tag| output::would(format!("push {tag}")));
            return Ok(ExitCode::SUCCESS);
        }
        let client = context.node().await?;
        let mode = if self.quiet {
            ProgressMode::Quiet
        } else {
            self.progress.unwrap_or(context.global.progress)
        };
        let progress =
            BuildProgress::new(mode, Progress::new(mode, "Building", context.error_color()));
        let stored_before = if goes_elsewhere {
            destination::stored_images(&client).await?
        } else {
            Vec::new()
        };
        let contexts = SentContexts::default();
        let building = build(&client, "", &request, &contexts, &progress);
        let built = deploy::cancellable(building).await?;
        progress.finish();
        for output in &outputs {
            deploy::cancellable(output.write(&client, &built, &self.tag)).await?;
        }
        let mut pushed = None;
        for tag in &names.pushed {
            pushed = deploy::cancellable(push::push(&client, tag, self.quiet)).await?;
        }
        if goes_elsewhere {
            destination::remove(&client, &built, &stored_before).await;
        }
        if let Some(file) = &self.metadata_file {
            metadata::write(file, &built, pushed)?;
        }
        if let Some(file) = &self.iidfile {
            fs::write(file, &built.id).map_err(|error| {
                CliError::new(format!("cannot write {}: {error}", file.display()))
            })?;
        }
        // Only an image in the store or in an archive has an id.
        if self.quiet && (!goes_elsewhere || outputs.iter().any(Destination::is_archive_file)) {
            output::line(&built.id);
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the build request, and the temporary context that must outlive the build.
    async fn request(&self) -> Result<(BuildRequest, Option<TemporaryContext>), CliError> {
        let invalid = |message: String| CliError::new(message);
        let is_stdin = |path: &Path| path.as_os_str() == "-";
        let file = self.file.as_deref();
        if is_stdin(&self.path) && file.is_some_and(is_stdin) {
            return Err(CliError::new(
                "invalid argument: can't use stdin for both build context and dockerfile",
            ));
        }
        // These options are needed to fetch a remote context.
        let mut options = BuildRequest::default();
        let shell = |name: &str| std::env::var(name).ok();
        apply_arguments(&mut options.args, &self.build_arg, &shell)?;
        for secret in &self.secret {
            add_secret(&mut options, secret).map_err(invalid)?;
        }
        for ssh in &self.ssh {
            add_ssh(&mut options, ssh).map_err(invalid)?;
        }
        let url = self.path.to_string_lossy();
        let temporary = match &self.path {
            path if is_stdin(path) => Some(receive_context().await?),
            path if path.is_dir() => None,
            _ if wharfie_compose::is_remote(&url) => Some(fetch_context(&url, &options).await?),
            _ => None,
        };
        let directory = temporary
            .as_ref()
            .map_or(&*self.path, TemporaryContext::files);
        let directory = directory.canonicalize().ok().filter(|path| path.is_dir());
        let directory = directory.ok_or_else(|| {
            CliError::new(format!(
                "unable to prepare context: path \"{}\" not found",
                self.path.display()
            ))
        })?;
        let (dockerfile, text, ignore) = if file.is_some_and(is_stdin) {
            let mut text = String::new();
            let read = std::io::stdin().read_to_string(&mut text);
            read.map_err(|error| {
                CliError::new(format!(
                    "cannot read a Dockerfile from standard input: {error}"
                ))
            })?;
            let name = PathBuf::from("Dockerfile");
            let ignore = read_ignore(&directory, &name)?;
            (name, text, ignore)
        } else if let Some(url) = file
            .and_then(Path::to_str)
            .filter(|file| wharfie_compose::is_remote(file))
        {
            let fetched = fetch_context(url, &options).await?;
            let name = PathBuf::from("Dockerfile");
            let text = read_dockerfile(&fetched.files().join(&name))?;
            let ignore = read_ignore(&directory, &name)?;
            (name, text, ignore)
        } else if temporary.is_some() {
            fetched_dockerfile(&directory, file.unwrap_or(Path::new("Dockerfile")))?
        } else {
            let found = self.dockerfile(&directory);
            let text = read_dockerfile(&found)?;
            let ignore = read_ignore(&directory, &found)?;
            (found, text, ignore)
        };
        let mut request = BuildRequest {
            ignore,
            context: directory,
            dockerfile,
            text,
            target: self.target.clone(),
            platforms: self.platform.clone(),
            network: self.network.clone(),
            cgroup_parent: self.cgroup_parent.clone(),
            allowed: self.allow.clone(),
            no_cache: self.no_cache,
            no_cache_filter: self.no_cache_filter.clone(),
            pull: self.pull,
            ..options
        };
        // As in Docker, `--network host` implies the entitlement.
        request
            .allowed
            .extend((self.network.as_deref() == Some("host")).then(|| "network.host".into()));
        let labels = self.label.iter().map(|label| variable::parse_label(label));
        request.labels.extend(labels);
        for text in &self.annotation {
            let (key, value) = text.split_once('=').ok_or_else(|| {
                invalid(format!("invalid annotation {text:?}, expected key=value"))
            })?;
            let (levels, key) = key.split_once(':').unwrap_or(("", key));
            for level in levels.split(',') {
                request
                    .annotations
                    .insert(level, key, value)
                    .map_err(|error| invalid(error.to_string()))?;
            }
        }
        for named in &self.build_context {
            let (name, value) = named.split_once('=').ok_or_else(|| {
                invalid(format!(
                    "invalid context value: {named}, expected key=value"
                ))
            })?;
            let value = match Path::new(value).canonicalize() {
                _ if wharfie_compose::is_remote(value) => value.to_owned(),
                Ok(path) if path.is_dir() => path.display().to_string(),
                _ => {
                    return Err(invalid(format!(
                        "failed to get build context {name}: {value} is not a directory"
                    )));
                }
            };
            request.contexts.insert(name.to_owned(), value);
        }
        for text in &self.attest {
            request.attestations.add(text)?;
        }
        for (kind, value) in [("provenance", &self.provenance), ("sbom", &self.sbom)] {
            if let Some(value) = value {
                request.attestations.set(kind, value)?;
            }
        }
        add_caches(&mut request, &self.cache_from, &self.cache_to)?;
        for host in &self.add_host {
            request.hosts.push(parse_extra_host(host)?);
        }
        if let Some(size) = &self.shm_size {
            request.shm_size = Some(parse_bytes(size)?);
        }
        for limit in &self.ulimit {
            let (name, limit) = parse_ulimit(limit)?;
            request.ulimits.insert(name, limit);
        }
        let resources = self.resource.iter();
        let resources = resources.map(|text| text.split_once('=').unwrap_or((text, "")));
        for (name, value) in self.limits.named().chain(resources) {
            set_limit(&mut request.limits, name, value)?;
        }
        Ok((request, temporary))
    }

    /// Returns the path of the Dockerfile. Without `-f`, lowercase `dockerfile` is also accepted.
    fn dockerfile(&self, directory: &Path) -> PathBuf {
        match &self.file {
            Some(file) => file.clone(),
            None => {
                let usual = directory.join("Dockerfile");
                let lower = directory.join("dockerfile");
                if !usual.exists() && lower.exists() {
                    lower
                } else {
                    usual
                }
            }
        }
    }
}
