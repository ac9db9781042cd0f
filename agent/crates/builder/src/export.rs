//! Creates the image from the last step's files.

use std::sync::Arc;

use wharfie_api_types::x::build::{BuildEvent, ManifestDescriptor};
use wharfie_build_input::BuildRequest;
use wharfie_dockerfile::plan::PlannedHistory;
use wharfie_image::{Digest, Image, Images, Reference};

use super::error::RequestError;
use super::solved::Solved;
use super::{BuildError, Builder, Built, PlatformBuild, source_date_epoch};

impl Builder {
    /// Stores the image, or an index of the images for several platforms, under its names.
    pub(super) async fn export(
        &self,
        request: &BuildRequest,
        builds: &[PlatformBuild],
        solved: &[Solved],
        names: &[Reference],
    ) -> Result<Built, BuildError> {
        let has_attestations = !request.attestations.is_empty();
        let is_index =
            builds.len() > 1 || has_attestations || !request.annotations.index.is_empty();
        if let Some(build) = builds
            .first()
            .filter(|_| has_attestations && names.is_empty())
        {
            let text = "an unnamed image cannot have attestations: name it with --tag".to_owned();
            build.events.send(BuildEvent::Warning { text });
        }
        let mut platforms = Vec::new();
        for (build, solved) in builds.iter().zip(solved) {
            let own_names = if is_index { &[] } else { names };
            platforms.push(self.export_image(build, solved, own_names.to_vec()).await?);
        }
        let Some(first) = platforms.first().cloned() else {
            return Err(RequestError::NoPlatform.into());
        };
        let (image, manifest) = match names {
            [name, ..] if is_index => {
                let mut images = Vec::new();
                for ((build, solved), image) in builds.iter().zip(solved).zip(&platforms) {
                    let attestations = self.attestations(build, solved, image).await?;
                    images.push((image.clone(), attestations));
                }
                let manifest = self
                    .images
                    .add_index(images, names.to_vec(), &request.annotations.index)
                    .await?;
                (self.images.resolve(&name.to_string())?, manifest)
            }
            _ => {
                let manifest = self.images.manifest(&first).await?;
                (first, manifest)
            }
        };
        Ok(Built {
            image,
            platforms,
            manifest: ManifestDescriptor {
                media_type: manifest.media_type,
                digest: manifest.digest.to_string(),
                size: manifest.size,
            },
        })
    }

    /// Stores the image for one platform. Its history records the times at which the steps ran, so
    /// that an unchanged build produces the same image.
    async fn export_image(
        &self,
        build: &PlatformBuild,
        solved: &Solved,
        names: Vec<Reference>,
    ) -> Result<Arc<Image>, BuildError> {
        let (request, plan) = (&build.request, &build.plan);
        let epoch = source_date_epoch::of(request)?.map(|time| time.to_string());
        let mut document = plan.image.clone();
        document.history.clear();
        if let Some(base) = &plan.base {
            document.history.clone_from(&base.document.history);
        }
        let time_of = |entry: &PlannedHistory| {
            let ran = solved.created.get(&entry.step?)?;
            Some(epoch.clone().unwrap_or_else(|| ran.clone()))
        };
        // A metadata-only entry takes the time of the preceding layer; leading entries take the
        // time of the next layer.
        let first = plan.history.iter().find_map(time_of);
        let base_time = (plan.base.as_ref()).and_then(|base| base.document.created.clone());
        let mut time = first.or_else(|| epoch.clone()).or(base_time);
        for entry in &plan.history {
            time = time_of(entry).or(time);
            document.history.push(entry.entry(time.clone()));
        }
        document.created = time;
        document.rootfs.kind = "layers".into();
        document.rootfs.diff_ids = solved.diff_ids.iter().map(Digest::to_string).collect();
        // The base image's inline cache does not cover the new layers.
        document.cache = if request.has_inline_cache() {
            Images::inline_cache(&solved.exported, &solved.diff_ids)
        } else {
            String::new()
        };
        let config = serde_json::to_vec(&document)
            .map_err(|error| BuildError::EncodeConfig(Arc::new(error)))?;
        let diff_ids = solved.diff_ids.clone();
        let added = self.images.add_built(
            config,
            diff_ids,
            build.layers.records(),
            names,
            &request.annotations.manifest,
        );
        Ok(added.await?)
    }
}
