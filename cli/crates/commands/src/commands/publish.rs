//! `publish`: pushes a Compose project to a registry, as Docker Compose does.
//! `wharfie -f oci://REGISTRY/NAME up` runs it.
//!
//! ```text
//! all files, merged ──► compose.yaml ─┐
//! digests of images ──► an override ──┼─► an OCI artifact;   built images are pushed first
//! env files, with --with-env ─────────┘
//! ```
//!
//! Variables are left uninterpolated for whoever runs the project, and the services of all profiles
//! are kept.
//!
//! Source: Docker Compose 2.40, `pkg/compose/publish.go` and `internal/oci`.

mod local_files;
mod sensitive;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use serde_json::Value;
use wharfie_compose::{Project, Purpose, Resources, Steps};
use wharfie_compose_files::remote::artifact::{
    COMPOSE_FILE, EMPTY_CONFIG, ENV_FILE, ENV_FILE_KEY, FILE_KEY, FILE_NAME, PROJECT,
};
use wharfie_image::artifact::{self, ArtifactType, OciVersion, Part};
use wharfie_image::{Credentials, Digest, Reference, RegistryHosts};
use wharfie_output as output;

use self::local_files::LocalFiles;
use super::config::pinned_images;
use super::unsupported::Unsupported;
use super::{CommandResult, prune, push};
use crate::build::services::is_here;
use crate::deploy;
use crate::error::CliError;
use crate::project::{Context, Warnings};

/// Name of the override file with digests, the same as in Docker Compose.
const DIGESTS_NAME: &str = "image-digests.yaml";

/// Publish compose application
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Pin image tags to digests
    #[arg(long)]
    resolve_image_digests: bool,
    /// Include env files in the published OCI artifact, and do not prompt about variables
    #[arg(long)]
    with_env: bool,
    /// OCI image/artifact specification version, 1.0 or 1.1 (automatically determined by default)
    #[arg(long, value_name = "VERSION", value_parser = parse_oci_version)]
    oci_version: Option<OciVersion>,
    /// Not supported; accepted only to report an explanatory error
    #[arg(long, hide = true)]
    app: bool,
    /// Assume "yes" as answer to all prompts
    #[arg(short, long)]
    yes: bool,
    /// Repository to publish to, such as registry.example.org/app:1
    #[arg(value_name = "REPOSITORY[:TAG]")]
    repository: String,
}

fn parse_oci_version(text: &str) -> Result<OciVersion, String> {
    match text {
        "1.0" => Ok(OciVersion::V1_0),
        "1.1" => Ok(OciVersion::V1_1),
        _ => Err("use 1.0 or 1.1".to_owned()),
    }
}

/// The project in three forms, each with the services of all profiles.
struct Forms {
    /// With all variables and files resolved, and with the build definitions.
    complete: Project,
    /// With variables interpolated, and with the absolute paths of the files that `complete` has
    /// read.
    resolved: Project,
    /// As the author wrote it, merged into one file.
    written: Project,
}

impl Forms {
    fn load(context: &Context) -> Result<Self, CliError> {
        let complete = Steps {
            purpose: Purpose::Show,
            ..Steps::default()
        };
        let resolved = Steps {
            resolve_environment: false,
            normalize: false,
            // `complete` has already been checked.
            check_consistency: false,
            resources: Resources::All,
            ..complete
        };
        let written = Steps {
            interpolate: false,
            resolve_paths: false,
            ..resolved
        };
        Ok(Self {
            complete: context.load_all_profiles(complete, Warnings::Shown)?,
            resolved: context.load_all_profiles(resolved, Warnings::Hidden)?,
            written: context.load_all_profiles(written, Warnings::Hidden)?,
        })
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        if self.app {
            return Err(Unsupported::PublishApp.error());
        }
        let name = self.repository.trim_start_matches("oci://");
        let reference: Reference = name.parse().map_err(CliError::from)?;
        let forms = Forms::load(context)?;
        let model = serde_json::to_value(forms.resolved.canonical().json())?;
        for (name, service) in model["services"].as_object().into_iter().flatten() {
            check(name, service)?;
        }
        let is_dry_run = context.global.dry_run;
        let directory = Path::new(&forms.complete.stack.working_dir);
        let local = LocalFiles::of(&model, directory);
        for warning in local.warnings {
            output::note(format!("warning: {warning}"));
        }
        let mut parts = parts(&forms, &model, self.with_env)?;
        for (subject, heading, findings) in self.questions(&forms, local.mounts, &model, &parts)? {
            if !confirm(subject, heading, &findings, self.yes || is_dry_run)? {
                output::note("Nothing was published.");
                return Ok(ExitCode::SUCCESS);
            }
        }
        if is_dry_run {
            let images = pushed_images(&forms.complete);
            images.for_each(|image| output::line(format!("would push {image}")));
            let names = parts.iter().flat_map(|part| part.annotations.values());
            let names = Vec::from_iter(names.map(String::as_str)).join(", ");
            output::line(format!("would publish {reference}: {names}"));
            return Ok(ExitCode::SUCCESS);
        }
        push_built_images(context, &forms.complete).await?;
        if self.resolve_image_digests {
            let text = image_digests(context, &forms.complete).await?;
            // Later Compose files override earlier ones.
            parts.insert(1, part(COMPOSE_FILE, FILE_KEY, DIGESTS_NAME, text));
        }
        let credentials = Credentials::from_docker_config(reference.registry());
        let credentials = credentials.map_err(CliError::from)?;
        let hosts = RegistryHosts::of_system(context.global.insecure_registries.clone());
        let kind = ArtifactType {
            artifact: PROJECT,
            config: EMPTY_CONFIG,
        };
        let pushing = async {
            let version = self.oci_version;
            let pushed = artifact::push(&reference, credentials, &hosts, kind, version, &parts);
            pushed.await.map_err(CliError::from)
        };
        let digest = deploy::cancellable(pushing).await?;
        output::line(format!("{reference}: digest: {digest}"));
        Ok(ExitCode::SUCCESS)
    }

    fn questions(
        &self,
        forms: &Forms,
        mounts: Vec<String>,
        model: &Value,
        parts: &[Part],
    ) -> Result<[Question; 3], CliError> {
        let mut declarations = Vec::new();
        let mut credentials = Vec::new();
        for part in parts.iter().take(1) {
            let text = String::from_utf8_lossy(&part.content);
            credentials.extend(sensitive::credentials("the merged Compose file", &text));
        }
        if self.with_env {
            for (path, content) in read_env_files(model)? {
                credentials.extend(sensitive::credentials(
                    path,
                    &String::from_utf8_lossy(&content),
                ));
            }
        } else {
            let written = serde_json::to_value(forms.written.canonical().json())?;
            declarations = sensitive::declarations(&written);
        }
        Ok([
            (
                "bind mounts",
                "Bind mounts are published without their files. Anyone who runs the project needs the files at these paths:",
                mounts,
            ),
            (
                "variables",
                "These declarations may be sensitive:",
                declarations,
            ),
            (
                "credentials",
                "The published files appear to contain credentials:",
                credentials,
            ),
        ])
    }
}

/// The subject, heading and findings of a confirmation prompt.
type Question = (&'static str, &'static str, Vec<String>);

/// Rejects services that other users could not run.
fn check(name: &str, service: &Value) -> Result<(), CliError> {
    if service.get("image").is_none() && service.get("build").is_some() {
        return Err(CliError::new(format!(
            "service {name} has no `image` name that others can pull"
        ))
        .hint(format!(
            "Add `image: REGISTRY/NAME` to {name}; `publish` pushes what `wharfie build` has built."
        )));
    }
    Ok(())
}

/// Asks whether the findings may be published.
fn confirm(
    subject: &str,
    heading: &str,
    findings: &[String],
    is_accepted: bool,
) -> Result<bool, CliError> {
    if findings.is_empty() {
        return Ok(true);
    }
    let list = format!("{heading}\n  {}", findings.join("\n  "));
    if is_accepted {
        output::note(list);
        return Ok(true);
    }
    prune::ask(&list).ok_or_else(|| {
        CliError::new(format!(
            "nothing was published: the prompt about {subject} was not answered"
        ))
        .hint("Add -y to publish without prompting.")
    })
}

/// Returns the contents of the env files, by path.
fn read_env_files(model: &Value) -> Result<BTreeMap<&str, Vec<u8>>, CliError> {
    let mut files = BTreeMap::new();
    for path in env_files(model) {
        match std::fs::read(path) {
            Ok(content) => drop(files.insert(path, content)),
            // The file is optional: a required file has already been read.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(CliError::new(format!("cannot read {path}: {error}"))),
        }
    }
    Ok(files)
}

/// Returns the artifact's files, `compose.yaml` first.
fn parts(forms: &Forms, model: &Value, with_env: bool) -> Result<Vec<Part>, CliError> {
    let (mut names, mut contents) = (BTreeMap::new(), BTreeMap::new());
    for (path, content) in read_env_files(model)?.into_iter().filter(|_| with_env) {
        let name = format!("{}.env", Digest::of(&content).hex());
        names.insert(path, name.clone());
        contents.insert(name, content);
    }
    let compose_file = forms
        .written
        .canonical()
        .with_name(forms.written.written_name.as_deref())
        .with_env_files(&forms.resolved.canonical(), &|path| {
            names.get(path).cloned()
        })
        .with_labels_of_files(&forms.complete.canonical());
    let compose_file = compose_file.to_yaml().into_bytes();
    let mut parts = vec![part(COMPOSE_FILE, FILE_KEY, FILE_NAME, compose_file)];
    let contents = contents.into_iter();
    parts.extend(contents.map(|(name, content)| part(ENV_FILE, ENV_FILE_KEY, &name, content)));
    Ok(parts)
}

fn env_files(model: &Value) -> impl Iterator<Item = &str> {
    let services = model["services"].as_object().into_iter().flatten();
    let files = services.filter_map(|(_, service)| service["env_file"].as_array());
    files.flatten().filter_map(|file| file["path"].as_str())
}

fn part(media_type: &str, key: &str, name: &str, content: Vec<u8>) -> Part {
    Part {
        media_type: media_type.to_owned(),
        annotations: BTreeMap::from([(key.to_owned(), name.to_owned())]),
        content,
    }
}

/// Returns a Compose file that pins the images to their digests.
async fn image_digests(context: &Context, project: &Project) -> Result<Vec<u8>, CliError> {
    let canonical = project.canonical();
    let pinned = pinned_images(&context.client().await?, &canonical).await?;
    let image = |name: &str| pinned.get(name).map_or(name, String::as_str).to_owned();
    let text = canonical.with_images(&image).only_images().to_yaml();
    Ok(text.into_bytes())
}

fn pushed_images(project: &Project) -> impl Iterator<Item = &String> {
    let named = project.builds.values().filter(|build| build.is_named);
    named.flat_map(|build| std::iter::once(&build.image).chain(&build.tags))
}

async fn push_built_images(context: &Context, project: &Project) -> Result<(), CliError> {
    if pushed_images(project).next().is_none() {
        return Ok(());
    }
    let client = context.node().await?;
    for image in pushed_images(project) {
        if is_here(&client, image).await? {
            deploy::cancellable(push::push(&client, image, false)).await?;
        } else {
            // The image may have been pushed from elsewhere.
            output::note(format!(
                "warning: {image} is not pushed, because this node does not have it; `wharfie build` builds it"
            ));
        }
    }
    Ok(())
}
