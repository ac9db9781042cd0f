//! Builds images from Dockerfiles, with this host's own engine.
//!
//! ```text
//! Dockerfile ─► plan (`wharfie_dockerfile`) ─► steps: each starts when its inputs are ready ─► image
//!                                                   │
//!                              the same step on the same files is taken from the cache
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | [`error`] | build errors |
//! | [`confinement`] | keeps the build of a deployer with a scope to its admitted inputs |
//! | [`solve`] | runs the steps of a plan, or takes them from the cache |
//! | [`solved`], [`used_layers`] | the outcome of the steps, and the layers that they use |
//! | [`key`] | computes the cache key, which determines when a step runs again |
//! | [`inputs`] | identifies what an image was built from |
//! | [`remote_cache`] | caches in registries and directories |
//! | [`prune`] | measures and prunes the cache |
//! | [`lookup`] | selects the steps that must run when remote caches provide some results |
//! | [`export`] | creates the image from the last step's files |
//! | [`attestation`], [`sbom`] | attestations and SBOMs for an image |
//! | [`slsa`], [`spdx`] | the formats of provenance and SBOMs |
//! | [`source`] | the files that a step reads |
//! | [`source_digest`] | identifies the files that a step reads, and detects concurrent changes to them |
//! | [`reporter`] | reports progress, merged across platforms |
//! | [`step_output`] | decodes and limits the output of a step |
//! | [`result_files`] | reads the files of a result |
//! | [`running_steps`] | deduplicates identical steps across builds |
//! | [`context_paths`] | finds the parts of a context that a client must send |
//! | [`selection`] | the files that a `COPY` selects |
//! | [`copy`], [`run`] | execute one step |
//! | [`download_cache`] | keeps the files that `ADD` has downloaded |
//! | [`entry`] | describes a source file, for both the copy and its cache key |
//! | [`transfer`], [`chmod`] | pass files from a source to a step, and set their owner and mode |
//! | [`vacant`] | the targets for which a copy may bypass the overlay |
//! | [`source_date_epoch`] | gives a layer reproducible timestamps |
//! | [`mount_points`], [`unportable`] | strip a layer of entries that do not belong in an image |
//! | [`unchanged`] | strips a layer of entries that are identical in the lower layers |
//! | [`sandbox`], [`step_network`], [`cache_mount`], [`ssh_agent`] | where steps run, and what they share |
//!
//! A step works in a container of its own: its writable layer becomes the layer of the image. Nothing of a build is left
//! when it ends, but the cache.
//!
//! This crate never talks to clients: the API passes requests in, and events out.
//!
//! # Example
//!
//! This example selects what `builder prune --filter type=exec.cachemount` removes.
//!
//! ```
//! use wharfie_builder::PruneSelection;
//!
//! let mut selection = PruneSelection::default();
//! selection.filter("type", "exec.cachemount")?;
//!
//! assert!(selection.filter("color", "blue").is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::sync::mpsc;
use wharfie_api_types::x::build::{BuildEvent, ManifestDescriptor};
use wharfie_build_input::file_digests::FileDigests;
use wharfie_build_input::{BuildRequest, InvalidRequest};
use wharfie_distribution::puller::{self, Puller};
use wharfie_dockerfile::image::ImageDocument;
use wharfie_dockerfile::plan::{
    BaseImage, BuildOptions, ImageRequest, Plan, Planned, Sharing, entitlements, plan,
};
use wharfie_dockerfile::{Dockerfile, diagnostics};
use wharfie_image::config::check_layer_count;
use wharfie_image::{Durability, Image, ImageError, Images, Platform, Reference};
use wharfie_model::container::PullPolicy;
use wharfie_model::image::BuildRecord;
use wharfie_runtime::KeptShimCgroup;
use wharfie_syntax::diagnostic::Severity;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use self::cache_mount::CacheRequest;
use self::error::placed;
use self::remote_cache::Imports;
use self::reporter::Reporter;
use self::running_steps::RunningSteps;
use self::sandbox::UsedSandboxes;
use self::solve::Solver;
use self::solved::Solved;
use self::used_layers::UsedLayers;

mod attestation;
mod cache_mount;
mod chmod;
mod confinement;
mod context_paths;
mod copy;
mod download_cache;
mod entry;
mod error;
mod export;
mod inputs;
mod key;
pub mod large_context;
mod lookup;
mod mount_points;
mod prune;
mod remote_cache;
mod reporter;
mod result_files;
mod run;
mod running_steps;
mod sandbox;
mod sbom;
mod selection;
mod slsa;
mod solve;
mod solved;
mod source;
mod source_date_epoch;
mod source_digest;
mod spdx;
mod ssh_agent;
mod step_network;
mod step_output;
mod transfer;
mod unchanged;
mod unportable;
mod used_layers;
mod vacant;

pub use cache_mount::CacheMount;
pub use error::{BuildError, ContextError, FileError, RequestError, RunError, StepNetworkError};
pub use prune::{CacheUsage, PruneSelection, UnknownFilter};
pub use result_files::{pack_files, visit_files};
pub use sandbox::{SandboxConfig, Sandboxes};

/// How long clients' files are kept after their last build. Same as in BuildKit.
const CLIENT_FILES_AGE: Duration = Duration::from_secs(48 * 3600);
/// How long it may take to notice that a client has exited. Until then, its files count as in use.
const CLIENT_END_TIMEOUT: Duration = Duration::from_millis(200);

/// The result of a build.
pub struct Built {
    /// The image for this host, if there is one.
    pub image: Arc<Image>,
    /// The images for all platforms.
    pub platforms: Vec<Arc<Image>>,
    /// The manifest that the names refer to: the image's own manifest, or an index of several
    /// images.
    pub manifest: ManifestDescriptor,
}

/// The build of an image for one platform.
struct PlatformBuild {
    request: BuildRequest,
    plan: Plan,
    layers: UsedLayers,
    used_sandboxes: UsedSandboxes,
    events: Reporter,
}

/// Builds images on this host.
pub struct Builder {
    images: Arc<Images>,
    puller: Arc<Puller>,
    sandboxes: Arc<Sandboxes>,
    digests: Arc<FileDigests>,
    running_steps: RunningSteps,
}

impl Builder {
    pub fn new(images: Arc<Images>, puller: Arc<Puller>, sandboxes: Arc<Sandboxes>) -> Self {
        Self {
            images,
            puller,
            sandboxes,
            digests: Arc::default(),
            running_steps: RunningSteps::default(),
        }
    }

    /// Builds and tags an image. Events are sent to `events`; dropping the receiver does not cancel
    /// the build.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError`] on failure. The cache keeps the steps that succeeded.
    pub async fn build(
        &self,
        request: BuildRequest,
        events: mpsc::UnboundedSender<BuildEvent>,
    ) -> Result<Built, BuildError> {
        let names = parse_names(&request.tags)?;
        if let Some(problem) = wharfie_runtime::unavailable_cpuset(&request.limits) {
            return Err(RequestError::Cpuset(problem).into());
        }
        let file = Dockerfile::parse(request.dockerfile.clone(), &request.text);
        let reporter = Reporter::new(events);
        let _kept = self.images.keep_layers().await;
        // Run sequentially, because a base image is pulled for one platform at a time.
        let (mut builds, by_platform) = (Vec::new(), request.by_platform());
        let is_index = by_platform.len() > 1;
        for (number, request) in by_platform.into_iter().enumerate() {
            let platform = request.platforms.first().filter(|_| is_index);
            let events = match platform {
                Some(platform) => reporter.of_platform(number, platform),
                None => reporter.clone(),
            };
            builds.push(self.prepare(&file, request, events).await?);
        }
        if let Some(first) = builds.first() {
            report_findings(&file, &first.plan, &reporter)?;
        }
        let _network = self.sandboxes.network.begin_build();
        let _cgroup = KeptShimCgroup::acquire();
        let imports = self.import_caches(&request, &reporter).await?;
        let mut solving = Vec::new();
        for build in &builds {
            solving.push(self.solve(&file, build, &imports));
        }
        let solved = try_join_all(solving).await?;
        let former = (request.tags.first()).and_then(|name| self.images.former_build(name));
        let built = self.export(&request, &builds, &solved, &names).await?;
        let mut inputs = None;
        if let Some(stack) = request.stack.clone() {
            inputs = inputs::digest(&self.images, &builds, &solved);
            let (id, is_uncached) = (built.image.id, request.is_uncached());
            let former = former.as_ref().map(|(other, it)| (it, *other == id));
            let record = BuildRecord::new(
                stack,
                request.origin.clone(),
                inputs.clone(),
                is_uncached,
                former,
                wall_time(),
            );
            self.images.record_build(id, record).await?;
        }
        self.export_caches(&request, &solved, &imports, &reporter)
            .await?;
        reporter.send(BuildEvent::Built {
            id: built.image.id.to_string(),
            // The image may have more names from earlier builds.
            names: names.iter().map(ToString::to_string).collect(),
            manifest: built.manifest.clone(),
            images: (built.platforms.iter())
                .map(|image| image.id.to_string())
                .collect(),
            inputs,
        });
        Ok(built)
    }

    /// Plans the build for one platform.
    async fn prepare(
        &self,
        file: &Dockerfile,
        request: BuildRequest,
        events: Reporter,
    ) -> Result<PlatformBuild, BuildError> {
        let options = request.options()?;
        let warn = |text| events.send(BuildEvent::Warning { text });
        let (plan, layers) = self.plan(file, &options, &request, &warn).await?;
        confinement::check_sources(&request, &plan)?;
        for entitlement in entitlements(&plan.graph) {
            if !request.allowed.iter().any(|allowed| allowed == entitlement) {
                return Err(BuildError::Entitlement(entitlement.to_owned()));
            }
        }
        let base = plan.base.as_ref();
        let base_layers = base.map_or(0, |base| base.document.rootfs.diff_ids.len());
        let steps = plan.history.iter().filter(|entry| entry.step.is_some());
        check_layer_count(base_layers + steps.count()).map_err(RequestError::TooManyLayers)?;
        Ok(PlatformBuild {
            request,
            plan,
            layers,
            used_sandboxes: UsedSandboxes::default(),
            events,
        })
    }

    /// Runs the steps of a plan. If an imported cache turns out to be broken, starts over without
    /// that cache.
    async fn solve(
        &self,
        file: &Dockerfile,
        build: &PlatformBuild,
        imports: &Imports,
    ) -> Result<Solved, BuildError> {
        loop {
            let solver = Solver::new(self, file, build, imports);
            let solved = solver.solve().await;
            // Finished steps are cached even after an error, for the next build.
            let durability = if solved.is_ok() {
                Durability::WithNextUpdate
            } else {
                Durability::Now
            };
            let (steps, layers) = (solver.finished(), build.layers.records());
            let cached = self.images.cache_steps(steps, layers, durability).await;
            // The step's own error is more informative, for example on a full disk.
            let solved = solved.and_then(|diff_ids| Ok(cached.map(|()| diff_ids)?));
            let (created, exported) = (solver.created(), solver.exported());
            let read_files = solver.read_files();
            drop(solver);
            match solved {
                Err(BuildError::BrokenCache { name, reason }) => {
                    imports.give_up(&name);
                    let text = format!("cannot use the cache {name}: {reason}");
                    build.events.send(BuildEvent::Warning { text });
                }
                solved => {
                    return Ok(Solved {
                        diff_ids: solved?,
                        created,
                        exported,
                        read_files,
                    });
                }
            }
        }
    }

    /// Stops all steps. Called when the node stops, since their results would be lost.
    pub async fn stop(&self) {
        self.sandboxes.remove_all().await;
    }

    /// Creates a directory for a context that comes from elsewhere.
    pub fn temporary_directory(&self) -> std::io::Result<tempfile::TempDir> {
        self.sandboxes.temporary_directory()
    }

    /// Returns the directory that receives a client's directory. It still holds the files from the
    /// last build.
    pub async fn client_files(&self, key: &str) -> std::io::Result<CacheMount> {
        let sandboxes = self.sandboxes.clone();
        drop(tasks::spawn_blocking(move || {
            sandboxes.client_files.expire(CLIENT_FILES_AGE, u64::MAX)
        }));
        let request = CacheRequest {
            id: key,
            sharing: Sharing::Locked,
            uid: 0,
            gid: 0,
            mode: 0o700,
            content: "",
        };
        let files = &self.sandboxes.client_files;
        let last = tokio::time::timeout(CLIENT_END_TIMEOUT, files.acquire(request));
        if let Ok(last) = last.await {
            return last;
        }
        // If another build is using it concurrently, this build gets a private copy.
        let sharing = Sharing::Private;
        files.acquire(CacheRequest { sharing, ..request }).await
    }

    /// Looks up a directory that a client is using, by its ID.
    pub fn open_client_files(&self, id: &str) -> Option<CacheMount> {
        self.sandboxes.client_files.share(id)
    }

    /// Keeps what clients have sent for a build, until the build has ended.
    ///
    /// # Errors
    ///
    /// [`ContextError::Abandoned`] if a client has given it up: another build may change it at any time.
    pub fn keep_client_files(&self, request: &BuildRequest) -> Result<Vec<CacheMount>, BuildError> {
        let contexts = request.contexts.values().map(Path::new);
        let contexts = std::iter::once(&*request.context).chain(contexts);
        let ids = contexts.filter_map(|path| self.sandboxes.client_files.id_of(path));
        ids.map(|id| {
            let kept = self.open_client_files(&id);
            kept.ok_or_else(|| ContextError::Abandoned.into())
        })
        .collect()
    }

    /// Plans the build, and fetches the base images that it needs.
    async fn plan(
        &self,
        file: &Dockerfile,
        options: &BuildOptions,
        request: &BuildRequest,
        warn: &(dyn Fn(String) + Sync),
    ) -> Result<(Plan, UsedLayers), BuildError> {
        let mut images: BTreeMap<ImageRequest, BaseImage> = BTreeMap::new();
        let mut layers = UsedLayers::default();
        loop {
            match plan(file, options, &images) {
                Ok(Planned::Ready(plan)) => return Ok((*plan, layers)),
                Ok(Planned::NeedsImages(missing)) => {
                    for wanted in missing {
                        let admitted = confinement::base(request, &wanted)?;
                        let base = self.base_image(&admitted, request, &mut layers, warn).await;
                        let base = base.map_err(|error| placed(file, &wanted.reference, error))?;
                        images.insert(wanted, base);
                    }
                }
                Err(problems) => return Err(InvalidRequest::dockerfile(file, &problems).into()),
            }
        }
    }

    async fn base_image(
        &self,
        wanted: &ImageRequest,
        request: &BuildRequest,
        layers: &mut UsedLayers,
        warn: &(dyn Fn(String) + Sync),
    ) -> Result<BaseImage, BuildError> {
        let failed = |error: ImageError| BuildError::BaseImage {
            reference: wanted.reference.clone(),
            source: match error {
                // Unwrap the error, because its first part refers to deployments.
                ImageError::PullFailed { source, .. } => source.into(),
                error => Arc::new(error),
            },
        };
        let reference: Option<Reference> = wanted.reference.parse().ok();
        let login = reference.and_then(|reference| request.logins.get(reference.registry()));
        let platform: Platform = wanted
            .platform
            .to_string()
            .parse()
            .map_err(|_| RequestError::BasePlatform(wanted.platform.to_string()))?;
        let suits = |image: &Image| image.config.platform.architecture == platform.architecture;
        let own = self.images.resolve(&wanted.reference).ok();
        let known = self.images.resolve_for(&wanted.reference, Some(&platform));
        let pulls = request.pull && !request.fresh_bases.contains(&wanted.reference);
        let known = known.ok().filter(|image| suits(image) && !pulls);
        // If the name exists locally, it refers to an image for another platform.
        let policy = if pulls || own.is_some() {
            PullPolicy::Always
        } else {
            PullPolicy::Missing
        };
        let needed = puller::ImageRequest {
            image: &wanted.reference,
            platform: Some(&platform),
            policy,
            pin: None,
            login,
        };
        let built = request
            .built_bases
            .get(&wanted.reference)
            .and_then(|images| {
                images
                    .iter()
                    .max_by_key(|image| platform.suitability(&image.config.platform))
            });
        // An image that no registry has may be older than another node's build.
        let may_be_elsewhere = (known.as_ref()).map_or(policy == PullPolicy::Missing, |image| {
            image.digests.is_empty()
        });
        let (known, doubt) = if built.is_none() && may_be_elsewhere {
            let peer_images = self.puller.peer_images();
            let pulled = peer_images.pull_built(&wanted.reference, &platform).await;
            let pulled = pulled.map_err(|error| {
                let reason = error.to_string();
                failed(ImageError::Interrupted { reason })
            })?;
            let own = known.clone().filter(|it| !self.images.is_cached(&it.id));
            let image = own.or(pulled.image.filter(|it| suits(it))).or(known);
            (image, pulled.warning)
        } else {
            (known, None)
        };
        // It does not matter if the registry has the image.
        let warn_of_doubt = || doubt.iter().cloned().for_each(warn);
        let image = match (built, known) {
            // The node's policy has checked the bases of that build.
            (Some(image), _) => image.clone(),
            (None, Some(image)) => {
                warn_of_doubt();
                self.puller.check(needed, &image).await.map_err(failed)?;
                image
            }
            (None, None) => {
                let pulled = self.puller.ensure(needed).await;
                let image = pulled.inspect_err(|_| warn_of_doubt()).map_err(failed)?;
                if let Some(own) = own.filter(|own| !suits(own)) {
                    // Containers keep using the image for this host's platform.
                    self.images
                        .add_variant(&wanted.reference, own.id, image.id)
                        .await?;
                }
                image
            }
        };
        let document: ImageDocument =
            serde_json::from_slice(&image.config_json).map_err(|cause| {
                RequestError::BaseConfig {
                    reference: wanted.reference.clone(),
                    cause,
                }
            })?;
        let id = image.id.to_string();
        let diff_ids = &image.config.diff_ids;
        layers.add(&self.images, diff_ids);
        let digest = image.digests.iter().find_map(Reference::digest);
        let digest = digest.copied().unwrap_or(image.id);
        layers.references.insert(wanted.reference.clone(), digest);
        layers.bases.insert(id.clone(), diff_ids.clone());
        Ok(BaseImage { id, document })
    }
}

/// Sends the findings of the checks. With `# check=error=true` they are errors.
fn report_findings(file: &Dockerfile, plan: &Plan, events: &Reporter) -> Result<(), BuildError> {
    let (findings, are_errors) = file.select_findings(plan.findings.clone());
    if are_errors && !findings.is_empty() {
        return Err(InvalidRequest::dockerfile(file, &findings).into());
    }
    for diagnostic in diagnostics(file, &findings) {
        debug_assert_eq!(diagnostic.severity(), Severity::Warning);
        let line = diagnostic.position().map_or(0, |(_, line, _)| line);
        let text = format!(
            "{}: {} (line {line})",
            diagnostic.code(),
            diagnostic.title()
        );
        events.send(BuildEvent::Warning { text });
    }
    Ok(())
}

fn parse_names(tags: &[String]) -> Result<Vec<Reference>, BuildError> {
    let parse = |tag: &String| {
        let name = tag.parse::<Reference>();
        let name = name.map_err(|cause| RequestError::Tag {
            tag: tag.clone(),
            cause,
        })?;
        if name.digest().is_some() {
            let reference = tag.clone();
            return Err(ImageError::DigestTag { reference }.into());
        }
        Ok(name)
    };
    tags.iter().map(parse).collect()
}
