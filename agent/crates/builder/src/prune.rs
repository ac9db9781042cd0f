//! The size of the build cache, and `builder prune`. The cache has four parts: see [`CachePart`].

use std::time::Duration;

use wharfie_image::ImageError;
use wharfie_sys::tasks;

use super::Builder;

/// A part of the build cache, with its size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheUsage {
    pub id: String,
    /// BuildKit's name for this kind of cache.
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
    /// All parts, cheapest to recreate first.
    const ALL: [Self; 4] = [Self::Contexts, Self::Downloads, Self::Layers, Self::Mounts];

    /// Returns the part's ID, its BuildKit type, and its description.
    fn names(self) -> [&'static str; 3] {
        match self {
            Self::Contexts => ["contexts", "source.local", "build contexts"],
            Self::Downloads => ["downloads", "source.http", "ADD downloads"],
            Self::Layers => ["layers", "regular", "build step layers"],
            Self::Mounts => ["mounts", "exec.cachemount", "RUN cache mounts"],
        }
    }
}

/// The entries that a prune removes: all by default.
#[derive(Clone, Debug, Default)]
pub struct PruneSelection {
    /// Entries that a build used more recently than this are kept.
    pub unused_for: Duration,
    /// Bytes that the cache may always keep. Here and below, zero means no limit.
    pub reserved_space: u64,
    /// Size in bytes to shrink the cache to.
    pub max_used_space: u64,
    /// Bytes that should be free on the disk afterwards.
    pub min_free_space: u64,
    spared: Vec<CachePart>,
}

/// A filter with a key that the build cache does not have.
#[derive(Debug, thiserror::Error)]
#[error("the build cache has no filter `{0}`: use until, type, id or description")]
pub struct UnknownFilter(String);

impl PruneSelection {
    /// Returns how many bytes to remove from a cache of `used` bytes on a disk with `free` bytes.
    fn excess(&self, used: u64, free: u64) -> u64 {
        let unreserved = used.saturating_sub(self.reserved_space);
        let too_large = (self.max_used_space > 0).then(|| used.saturating_sub(self.max_used_space));
        let too_full = (self.min_free_space > 0).then(|| self.min_free_space.saturating_sub(free));
        too_large
            .max(too_full)
            .map_or(unreserved, |wanted| wanted.min(unreserved))
    }

    /// Applies `--filter key=value`. A key that ends with `!` selects the other parts.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownFilter`] for a key that the cache does not have.
    pub fn filter(&mut self, key: &str, value: &str) -> Result<(), UnknownFilter> {
        for part in CachePart::ALL {
            let [id, kind, description] = part.names();
            let matches = match key.trim_end_matches('!') {
                "id" => id == value,
                "type" => kind == value,
                "description" => description.contains(value),
                // `system prune` sends its filters here too.
                "label" => false,
                _ => return Err(UnknownFilter(key.to_owned())),
            };
            if matches == key.ends_with('!') {
                self.spared.push(part);
            }
        }
        Ok(())
    }
}

impl Builder {
    /// Returns the non-empty parts of the build cache.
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

    /// Removes build cache entries, least recently used first within each part. Returns the number
    /// of bytes freed.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError`] if the image list cannot be written.
    pub async fn prune(&self, selection: &PruneSelection) -> Result<u64, ImageError> {
        let excess = match (
            selection.reserved_space,
            selection.max_used_space,
            selection.min_free_space,
        ) {
            (0, 0, 0) => u64::MAX,
            _ => {
                let used: u64 = self.cache_usage().await.iter().map(|part| part.size).sum();
                selection.excess(used, self.images.free_space()?)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_meets_both_limits_but_spares_the_reserved_space() {
        let excess = |reserved_space, max_used_space, min_free_space| {
            let selection = PruneSelection {
                reserved_space,
                max_used_space,
                min_free_space,
                ..PruneSelection::default()
            };
            selection.excess(100, 50)
        };
        assert_eq!(excess(30, 0, 0), 70);
        assert_eq!(excess(0, 80, 0), 20);
        assert_eq!(excess(0, 0, 40), 0);
        assert_eq!(excess(0, 80, 90), 40);
        assert_eq!(excess(75, 80, 90), 25);
    }
}
