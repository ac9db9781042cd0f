//! The `image-gc` setting. Its defaults are the kubelet's.
//!
//! Source: Kubernetes documentation, "Garbage Collection", "Container image lifecycle".

use std::time::Duration;

use wharfie_syntax::value::parse_duration;

use super::Reader;
use crate::document::Node;
use crate::schema::{COUNT, Schema, supported};

/// When a node removes unused images and build cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageGcSettings {
    /// The disk usage above which removal begins, in percent. 100 turns this off.
    pub high_threshold: u8,
    /// The disk usage at which it ends, in percent.
    pub low_threshold: u8,
    /// How long anything must have been unused.
    pub min_age: Duration,
    /// What has been unused for this long is removed however empty the disk is.
    pub max_age: Option<Duration>,
}

impl Default for ImageGcSettings {
    fn default() -> Self {
        Self {
            high_threshold: 85,
            low_threshold: 80,
            min_age: Duration::from_secs(120),
            max_age: None,
        }
    }
}

pub(super) static IMAGE_GC: Schema = Schema::Object(&[
    supported("high-threshold", &COUNT),
    supported("low-threshold", &COUNT),
    supported("max-age", &Schema::Text),
    supported("min-age", &Schema::Text),
]);

impl Reader<'_> {
    pub(super) fn image_gc(&mut self, file: &Node) -> ImageGcSettings {
        let Some(node) = file.get("image-gc") else {
            return ImageGcSettings::default();
        };
        parse(node).unwrap_or_else(|title| {
            self.problems.error(node.span, title);
            ImageGcSettings::default()
        })
    }
}

fn parse(node: &Node) -> Result<ImageGcSettings, String> {
    let percent = |name: &str, default| match node.get_int(name).map(u8::try_from) {
        None => Ok(default),
        Some(Ok(percent @ ..=100)) => Ok(percent),
        Some(_) => Err(format!("`{name}` must be a percentage from 0 to 100")),
    };
    let age = |name: &str| {
        let parsed = node.get_str(name).map(parse_duration).transpose();
        parsed.map_err(|_| format!("`{name}` must be a duration such as `24h`"))
    };
    let defaults = ImageGcSettings::default();
    let settings = ImageGcSettings {
        high_threshold: percent("high-threshold", defaults.high_threshold)?,
        low_threshold: percent("low-threshold", defaults.low_threshold)?,
        min_age: age("min-age")?.unwrap_or(defaults.min_age),
        max_age: age("max-age")?.filter(|age| !age.is_zero()),
    };
    if settings.low_threshold > settings.high_threshold {
        return Err(format!(
            "`high-threshold` must not be below `low-threshold`, which is {}",
            settings.low_threshold
        ));
    }
    if settings.max_age.is_some_and(|age| age < settings.min_age) {
        return Err(format!(
            "`max-age` must not be below `min-age`, which is {:?}",
            settings.min_age
        ));
    }
    Ok(settings)
}
