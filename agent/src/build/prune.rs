//! The size of the build cache, and `builder prune`. The cache has four parts: see [`CachePart`].

use std::time::Duration;

use super::Builder;
use crate::drivers::image::ImageError;
use crate::system::tasks;

/// A part of the build cache, with its size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheUsage {
    pub id: String,
    /// BuildKit's word for its kind.
    pub kind: &'static str,
    pub description: String,
    /// Bytes.
    pub size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CachePart {
    Contexts,
    Downloads,
    Layers,
    Mounts,
}

impl CachePart {
    /// The cheapest to make again comes first.
    const ALL: [Self; 4] = [Self::Contexts, Self::Downloads, Self::Layers, Self::Mounts];

    /// Its id, its type in BuildKit, and its description.
    fn names(self) -> [&'static str; 3] {
        match self {
            Self::Contexts => ["contexts", "source.local", "files of clients"],
            Self::Downloads => ["downloads", "source.http", "downloads of ADD"],
            Self::Layers => ["layers", "regular", "layers of steps"],
            Self::Mounts => ["mounts", "exec.cachemount", "caches of RUN"],
        }
    }
}

/// The entries that a prune removes: all by default.
#[derive(Clone, Debug, Default)]
pub struct PruneSelection {
    /// Entries that a build has used more recently stay.
    pub unused_for: Duration,
    /// The prune ends when the cache has no more than so many bytes.
    pub keep_bytes: u64,
    spared: Vec<CachePart>,
}

impl PruneSelection {
    /// Applies `--filter key=value`. A key that ends with `!` selects the other parts.
    ///
    /// # Errors
    ///
    /// Returns the message for a key that the cache does not have.
    pub fn filter(&mut self, key: &str, value: &str) -> Result<(), String> {
        for part in CachePart::ALL {
            let [id, kind, description] = part.names();
            let matches = match key.trim_end_matches('!') {
                "id" => id == value,
                "type" => kind == value,
                "description" => description.contains(value),
                // `system prune` sends its filters here too.
                "label" => false,
                _ => {
                    return Err(format!(
                        "the build cache has no filter `{key}`: use until, type, id or description"
                    ));
                }
            };
            if matches == key.ends_with('!') {
                self.spared.push(part);
            }
        }
        Ok(())
    }
}

impl Builder {
    /// The parts of the build cache that are not empty.
    pub async fn cache_usage(&self) -> Vec<CacheUsage> {
        let sandboxes = self.sandboxes.clone();
        let sizes = move || {
            [
                &sandboxes.client_files,
                &sandboxes.downloads.entries,
                &sandboxes.caches,
            ]
            .map(|part| part.size())
        };
        let [files, downloads, mounts] = tasks::spawn_blocking(sizes).await.unwrap_or_default();
        (CachePart::ALL.into_iter())
            .zip([files, downloads, self.images.cached_bytes(), mounts])
            .filter(|(_, size)| *size > 0)
            .map(|(part, size)| {
                let [id, kind, description] = part.names();
                CacheUsage {
                    id: id.to_owned(),
                    kind,
                    description: description.to_owned(),
                    size,
                }
            })
            .collect()
    }

    /// Removes entries of the build cache, in each part the longest unused first. Returns the freed bytes.
    ///
    /// # Errors
    ///
    /// [`ImageError`] if the list of images cannot be written.
    pub async fn prune(&self, selection: &PruneSelection) -> Result<u64, ImageError> {
        let excess = match selection.keep_bytes {
            0 => u64::MAX,
            keep => {
                let total: u64 = self.cache_usage().await.iter().map(|part| part.size).sum();
                total.saturating_sub(keep)
            }
        };
        let (age, mut freed) = (selection.unused_for, 0);
        for part in CachePart::ALL {
            let (sandboxes, enough) = (self.sandboxes.clone(), excess.saturating_sub(freed));
            freed += match part {
                _ if selection.spared.contains(&part) => 0,
                CachePart::Contexts => {
                    tasks::spawn_blocking(move || sandboxes.client_files.expire(age, enough))
                        .await?
                }
                CachePart::Downloads => {
                    tasks::spawn_blocking(move || sandboxes.downloads.entries.expire(age, enough))
                        .await?
                }
                CachePart::Layers => self.images.prune_steps(age, enough).await?,
                CachePart::Mounts => {
                    tasks::spawn_blocking(move || sandboxes.caches.expire(age, enough)).await?
                }
            };
        }
        Ok(freed)
    }
}
