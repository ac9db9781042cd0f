//! BuildKit's build cache format: layers, and records that say which step produced them.
//!
//! ```text
//! records: key of a step ─► its top layer ─parent─► … ─► the bottom layer
//! ```
//!
//! Registries and buildx accept this format, but the keys are our own: a record has the step's whole key as its
//! digest, and no inputs. BuildKit and wharfie therefore find none of their steps in each other's caches.
//!
//! Does no I/O. Source: moby/buildkit, `cache/remotecache/v1/types`.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::super::{CachedStep, CachedSteps, Digest};

/// The media type of a [`CacheConfig`].
pub(super) const CACHE_CONFIG: &str = "application/vnd.buildkit.cacheconfig.v0";
/// Upper bound on the number of layers in an image.
const MAX_CHAIN_LEN: usize = 500;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct CacheConfig {
    #[serde(default)]
    layers: Vec<CacheLayer>,
    #[serde(default)]
    pub(super) records: Vec<CacheRecord>,
}

#[derive(Debug, Serialize, Deserialize)]
struct CacheLayer {
    blob: Digest,
    /// The index of the layer below; -1 for the bottom layer. Go omits a zero.
    #[serde(default)]
    parent: i64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CacheRecord {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    layers: Vec<CacheResult>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    chains: Vec<ChainedResult>,
    #[serde(default)]
    digest: String,
    /// Only BuildKit's records have inputs, without which their digests identify no step.
    #[serde(default, skip_serializing)]
    inputs: Vec<IgnoredAny>,
}

/// A layer together with all layers below it.
#[derive(Debug, Serialize, Deserialize)]
struct CacheResult {
    layer: i64,
    #[serde(rename = "createdAt")]
    created_at: String,
}

/// Individual layers, bottom layer first.
#[derive(Debug, Serialize, Deserialize)]
struct ChainedResult {
    layers: Vec<i64>,
    #[serde(rename = "createdAt")]
    created_at: String,
}

/// An error in a cache's format.
#[derive(Debug, Error)]
pub enum FormatError {
    #[error("it references layer {0}, which it does not contain")]
    MissingLayer(i64),
    #[error("its layers form a cycle")]
    Circle,
}

impl CacheConfig {
    /// Builds a config from steps. `blobs` maps each layer to its blob; results with any other
    /// layer are omitted.
    pub(super) fn new(steps: &CachedSteps, blobs: &BTreeMap<Digest, Digest>) -> Self {
        let mut layers = Vec::new();
        let mut known: BTreeMap<(Digest, i64), i64> = BTreeMap::new();
        let mut describe = |step: &CachedStep| {
            let mut parent = -1;
            let chain: Option<Vec<&Digest>> =
                step.diff_ids.iter().map(|layer| blobs.get(layer)).collect();
            for &blob in chain? {
                parent = *known.entry((blob, parent)).or_insert_with(|| {
                    layers.push(CacheLayer { blob, parent });
                    index(layers.len() - 1)
                });
            }
            (parent >= 0).then(|| CacheResult {
                layer: parent,
                created_at: created_at(step),
            })
        };
        let records = steps
            .iter()
            .filter_map(|(key, step)| {
                Some(CacheRecord {
                    layers: vec![describe(step)?],
                    ..CacheRecord::without_result(key)
                })
            })
            .collect();
        Self { layers, records }
    }

    /// Builds an image's inline cache, whose layers are the image's layers.
    pub(super) fn of_image(records: Vec<CacheRecord>, blobs: &[Digest]) -> Self {
        let layers = blobs.iter().zip(-1..);
        let layers = layers.map(|(blob, parent)| CacheLayer {
            blob: *blob,
            parent,
        });
        Self {
            layers: layers.collect(),
            records,
        }
    }

    /// Extracts the steps. `diff_ids` maps each blob to its layer; results with any other blob
    /// are omitted.
    pub(super) fn steps(
        &self,
        diff_ids: &BTreeMap<Digest, Digest>,
    ) -> Result<CachedSteps, FormatError> {
        let mut steps = CachedSteps::new();
        for record in &self.records {
            if record.inputs.is_empty()
                && let Some(key) = record.digest.strip_prefix("sha256:")
                && let Some(step) = self.result(record, diff_ids)?
            {
                steps.insert(key.to_owned(), step);
            }
        }
        Ok(steps)
    }

    fn result(
        &self,
        record: &CacheRecord,
        diff_ids: &BTreeMap<Digest, Digest>,
    ) -> Result<Option<CachedStep>, FormatError> {
        let mut results = Vec::new();
        for result in &record.layers {
            results.push((self.chain(result.layer)?, &result.created_at));
        }
        for result in &record.chains {
            let blobs = (result.layers.iter()).map(|layer| Ok(self.layer(*layer)?.blob));
            results.push((blobs.collect::<Result<_, _>>()?, &result.created_at));
        }
        Ok(results.into_iter().rev().find_map(|(blobs, created)| {
            created.parse::<jiff::Timestamp>().ok()?;
            Some(CachedStep {
                diff_ids: (blobs.iter().map(|blob| diff_ids.get(blob).copied()))
                    .collect::<Option<_>>()?,
                created: created.clone(),
            })
        }))
    }

    fn layer(&self, number: i64) -> Result<&CacheLayer, FormatError> {
        let layer = usize::try_from(number).ok();
        let layer = layer.and_then(|number| self.layers.get(number));
        layer.ok_or(FormatError::MissingLayer(number))
    }

    /// Returns the blobs from the bottom layer up to this layer.
    fn chain(&self, uppermost: i64) -> Result<Vec<Digest>, FormatError> {
        let (mut chain, mut next) = (Vec::new(), uppermost);
        while next != -1 {
            let layer = self.layer(next)?;
            chain.push(layer.blob);
            next = layer.parent;
            if chain.len() > MAX_CHAIN_LEN {
                return Err(FormatError::Circle);
            }
        }
        chain.reverse();
        Ok(chain)
    }
}

impl CacheRecord {
    fn without_result(key: &str) -> Self {
        Self {
            layers: Vec::new(),
            chains: Vec::new(),
            digest: format!("sha256:{key}"),
            inputs: Vec::new(),
        }
    }
}

/// Returns the records whose results consist of an image's layers, to be stored in its config.
pub(super) fn inline_records(steps: &CachedSteps, image: &[Digest]) -> Vec<CacheRecord> {
    let position = |layer: &Digest| image.iter().position(|known| known == layer).map(index);
    let describe = |(key, step): (&String, &CachedStep)| {
        let mut record = CacheRecord::without_result(key);
        let created_at = created_at(step);
        if image.starts_with(&step.diff_ids) {
            let layer = index(step.diff_ids.len().checked_sub(1)?);
            record.layers.push(CacheResult { layer, created_at });
        } else {
            let layers = step.diff_ids.iter().map(position).collect::<Option<_>>()?;
            record.chains.push(ChainedResult { layers, created_at });
        }
        Some(record)
    };
    steps.iter().filter_map(describe).collect()
}

fn index(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Returns a step's creation time. Go rejects an empty time.
fn created_at(step: &CachedStep) -> String {
    if step.created.is_empty() {
        "1970-01-01T00:00:00Z".to_owned()
    } else {
        step.created.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a test digest. Layers are single letters, and a blob is its layer's letter in
    /// uppercase.
    fn digest(letter: char) -> Digest {
        Digest::of(letter.to_string().as_bytes())
    }

    fn step(layers: &str) -> CachedStep {
        CachedStep {
            diff_ids: layers.chars().map(digest).collect(),
            created: "2026-01-02T03:04:05Z".into(),
        }
    }

    fn steps(all: &[(&str, &str)]) -> CachedSteps {
        let of = |(key, layers): &(&str, &str)| ((*key).to_owned(), step(layers));
        all.iter().map(of).collect()
    }

    #[test]
    fn steps_round_trip_with_their_layers() {
        let all = steps(&[
            ("1", "a"),
            ("2", "ab"),
            ("3", "aba"),
            ("4", "c"),
            ("5", "ax"),
        ]);
        let blobs = "abc"
            .chars()
            .map(|l| (digest(l), digest(l.to_ascii_uppercase())));
        let blobs: BTreeMap<Digest, Digest> = blobs.collect();
        let config = CacheConfig::new(&all, &blobs);
        assert_eq!(config.layers.len(), 4);
        let text = serde_json::to_string(&config).unwrap();
        let config: CacheConfig = serde_json::from_str(&text).unwrap();
        let diff_ids = blobs.iter().map(|(layer, blob)| (*blob, *layer)).collect();
        let expected = steps(&[("1", "a"), ("2", "ab"), ("3", "aba"), ("4", "c")]);
        assert_eq!(config.steps(&diff_ids).unwrap(), expected);
    }

    #[test]
    fn an_image_has_the_steps_of_its_own_layers() {
        let all = steps(&[("1", "a"), ("2", "ab"), ("3", "c"), ("4", "d"), ("5", "b")]);
        let image: Vec<Digest> = "abc".chars().map(digest).collect();
        let records = inline_records(&all, &image);
        let config = CacheConfig::of_image(records, &image);
        let same = image.iter().map(|layer| (*layer, *layer)).collect();
        let expected = steps(&[("1", "a"), ("2", "ab"), ("3", "c"), ("5", "b")]);
        assert_eq!(config.steps(&same).unwrap(), expected);
    }

    #[test]
    fn buildkit_records_are_skipped_and_broken_ones_rejected() {
        let read = |text: &str| {
            let text = text.replace("BLOB", &digest('A').to_string());
            let config: CacheConfig = serde_json::from_str(&text).unwrap();
            let diff_ids = BTreeMap::from([(digest('A'), digest('a'))]);
            config.steps(&diff_ids).map(|steps| steps.len())
        };
        let layers = r#""layers":[{"blob":"BLOB","parent":-1}]"#;
        let foreign = r#""records":[{"digest":"sha256:1"},{"digest":"random:2"},{"layers":[{"layer":0,"createdAt":"2026-01-02T03:04:05.1+02:00"}],"digest":"sha256:3","inputs":[[{"selector":"s","link":0}]]}]"#;
        assert_eq!(read(&format!("{{{layers},{foreign}}}")).unwrap(), 0);
        assert_eq!(read("{}").unwrap(), 0);
        let one = |layers: &str, number: i64, time: &str| {
            let result = format!(r#"{{"layer":{number},"createdAt":"{time}"}}"#);
            let record = format!(r#"{{"digest":"sha256:1","layers":[{result}]}}"#);
            read(&format!(r#"{{{layers},"records":[{record}]}}"#))
        };
        let time = "2026-01-02T03:04:05Z";
        assert_eq!(one(layers, 0, time).unwrap(), 1);
        assert_eq!(one(layers, 0, "today").unwrap(), 0);
        assert!(matches!(
            one(layers, 7, time),
            Err(FormatError::MissingLayer(7))
        ));
        let circle = r#""layers":[{"blob":"BLOB"}]"#;
        assert!(matches!(one(circle, 0, time), Err(FormatError::Circle)));
    }
}
