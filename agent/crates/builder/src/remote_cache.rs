//! Caches outside this node that a build reads and writes.
//!
//! A missing or broken cache is reported as a warning, and the build continues without it.

use std::collections::BTreeSet;

use futures::future::{join_all, try_join_all};
use parking_lot::{Mutex, MutexGuard};
use wharfie_api_types::x::build::BuildEvent;
use wharfie_build_input::BuildRequest;
use wharfie_build_input::cache_option::CacheStore;
use wharfie_image::{
    CacheForm, CachePlace, CachedStep, CachedSteps, Digest, Images, ImportedCache, Reference,
};
use wharfie_sys::error_chain::ErrorChain;

use super::error::RequestError;
use super::reporter::Reporter;
use super::solved::Solved;
use super::{BuildError, Builder};

/// First progress number for import steps, higher than any Dockerfile step's number.
const FIRST_IMPORT: usize = 1_000_000_000;
const FIRST_EXPORT: usize = 2_000_000_000;

/// The imported caches of a build.
#[derive(Default)]
pub(super) struct Imports {
    /// The caches' names, as given by the user.
    names: Vec<String>,
    caches: Vec<ImportedCache>,
    /// Caches that turned out to be broken. Builds for several platforms share the caches.
    broken: Mutex<BTreeSet<String>>,
}

impl Imports {
    pub(super) fn is_empty(&self) -> bool {
        self.intact().next().is_none()
    }

    fn intact(&self) -> impl Iterator<Item = (&String, &ImportedCache)> {
        let broken = self.lock().clone();
        let all = self.names.iter().zip(&self.caches);
        all.filter(move |(name, _)| !broken.contains(*name))
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = (&String, &CachedStep)> {
        self.intact().flat_map(|(_, cache)| &cache.steps)
    }

    pub(super) fn step(&self, key: &str) -> Option<CachedStep> {
        let mut caches = self.intact();
        caches.find_map(|(_, cache)| cache.steps.get(key)).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.broken.lock()
    }

    /// Fetches the given layers that are missing on this node, bottom layer first. Returns whether
    /// any were missing.
    ///
    /// # Errors
    ///
    /// [`BuildError::BrokenCache`]
    pub(super) async fn fetch(
        &self,
        images: &Images,
        diff_ids: &[Digest],
    ) -> Result<bool, BuildError> {
        let missing = diff_ids.iter().filter(|layer| !images.has_layer(layer));
        let missing: Vec<&Digest> = missing.filter(|_| !self.is_empty()).collect();
        if missing.is_empty() {
            return Ok(false);
        }
        let mut fetches = Vec::new();
        for layer in missing {
            fetches.push(self.fetch_layer(images, layer));
        }
        try_join_all(fetches).await?;
        images.settle_layers(diff_ids).await?;
        Ok(true)
    }

    async fn fetch_layer(&self, images: &Images, layer: &Digest) -> Result<(), BuildError> {
        let mut caches = self.intact();
        let Some((name, cache)) = caches.find(|(_, cache)| cache.has_layer(layer)) else {
            return Err(BuildError::LayerRemoved(*layer));
        };
        let fetched = images.fetch_layer(cache, layer).await;
        fetched.map_err(|error| BuildError::BrokenCache {
            name: name.clone(),
            reason: ErrorChain(&error).to_string(),
        })
    }

    /// Stops using a cache.
    pub(super) fn give_up(&self, name: &str) {
        self.lock().insert(name.to_owned());
    }
}

impl Builder {
    /// Reads which steps the caches of a request have.
    pub(super) async fn import_caches(
        &self,
        request: &BuildRequest,
        events: &Reporter,
    ) -> Result<Imports, BuildError> {
        let mut imports = Imports::default();
        if request.no_cache {
            return Ok(imports);
        }
        let mut reading = Vec::new();
        for (number, store) in request.cache_from.iter().enumerate() {
            let place = place(store, request)?;
            reading.push(self.import_cache(store, place, number, events));
        }
        for (name, cache) in join_all(reading).await.into_iter().flatten() {
            imports.names.push(name);
            imports.caches.push(cache);
        }
        Ok(imports)
    }

    async fn import_cache(
        &self,
        store: &CacheStore,
        place: CachePlace,
        number: usize,
        events: &Reporter,
    ) -> Option<(String, ImportedCache)> {
        let title = format!("importing cache manifest from {store}");
        let progress = Progress::begin(events, FIRST_IMPORT + number, title);
        let imported = self.images.import_cache(&place).await;
        if let Err(error) = &imported {
            warn(events, &format!("cannot use the cache {store}"), error);
        }
        progress.end();
        Some((store.to_string(), imported.ok()?))
    }

    /// Writes the steps of a build to the caches of its request.
    pub(super) async fn export_caches(
        &self,
        request: &BuildRequest,
        solved: &[Solved],
        imports: &Imports,
        events: &Reporter,
    ) -> Result<(), BuildError> {
        for (number, target) in request.cache_to.iter().enumerate() {
            let Some(store) = &target.store else {
                continue;
            };
            let place = place(store, request)?;
            let mut steps = CachedSteps::new();
            for solved in solved {
                let is_in_image = |layer| solved.diff_ids.contains(layer);
                for (key, step) in &solved.exported {
                    if target.has_all_steps || step.diff_ids.iter().all(is_in_image) {
                        steps.insert(key.clone(), step.clone());
                    }
                }
            }
            let title = format!("exporting cache to {store}");
            let progress = Progress::begin(events, FIRST_EXPORT + number, title);
            if let Some(compression) = &target.other_compression {
                let text = format!("writing the cache with gzip instead of {compression}");
                events.send(BuildEvent::Warning { text });
            }
            let form = if target.is_index {
                CacheForm::Index
            } else {
                CacheForm::Manifest
            };
            let exported = self
                .images
                .export_cache(&place, form, &steps, &imports.caches);
            let exported = exported.await;
            if let Err(error) = exported {
                warn(events, &format!("cannot write the cache {store}"), &error);
            }
            progress.end();
        }
        Ok(())
    }
}

fn place(store: &CacheStore, request: &BuildRequest) -> Result<CachePlace, BuildError> {
    match store {
        CacheStore::Registry(name) => {
            let reference: Reference = name.parse().map_err(|cause| RequestError::CacheName {
                name: name.clone(),
                cause,
            })?;
            let credentials = request.logins.get(reference.registry()).cloned();
            Ok(CachePlace::Repository {
                credentials: credentials.unwrap_or_default(),
                reference,
            })
        }
        CacheStore::Directory { path, name } => Ok(CachePlace::Directory {
            path: path.clone(),
            name: name.clone(),
        }),
    }
}

fn warn(events: &Reporter, what: &str, error: &dyn std::error::Error) {
    let text = format!("{what}: {}", ErrorChain(error));
    events.send(BuildEvent::Warning { text });
}

/// A progress step that does not correspond to an instruction.
struct Progress<'a> {
    events: &'a Reporter,
    step: usize,
}

impl<'a> Progress<'a> {
    fn begin(events: &'a Reporter, step: usize, title: String) -> Self {
        events.send(BuildEvent::Started { step, title });
        Self { events, step }
    }

    fn end(self) {
        let (step, cached) = (self.step, false);
        self.events.send(BuildEvent::Done { step, cached });
    }
}
