//! The config of an image: its platform, its layers, and the defaults for its containers.
//!
//! Accepts the configs of Docker, BuildKit, Podman and hand-made images: absent and `null` fields are
//! empty, unknown fields are ignored. The store keeps the original bytes, since their digest is the
//! image's id.
//!
//! Source: OCI image specification, `config.md`; Docker's additions in
//! github.com/moby/docker-image-spec, `specs-go/v1/image.go`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use thiserror::Error;
use wharfie_model::container::{HealthTest, Healthcheck};
pub use wharfie_model::execution::ExecutionParameters;
use wharfie_model::quantity::plural;

use super::digest::{Digest, DigestError};
use super::platform::Platform;

/// Maximum number of layers. overlayfs accepts 500, but its options page has room for only 127 of
/// our directory names.
pub(super) const MAX_LAYERS: usize = 127;

/// An image's config blob, parsed.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageConfig {
    pub platform: Platform,
    /// RFC 3339, as the builder wrote it.
    pub created: Option<String>,
    pub author: String,
    pub defaults: ExecutionParameters,
    /// Digests of the uncompressed layers, bottom layer first.
    pub diff_ids: Vec<Digest>,
    pub history: Vec<History>,
}

/// The build step that created a layer, or changed the config only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct History {
    #[serde(deserialize_with = "lenient")]
    pub created: Option<String>,
    #[serde(deserialize_with = "lenient")]
    pub created_by: String,
    #[serde(deserialize_with = "lenient")]
    pub author: String,
    #[serde(deserialize_with = "lenient")]
    pub comment: String,
    #[serde(deserialize_with = "lenient")]
    pub empty_layer: bool,
}

/// The layers in a config that this crate writes.
#[derive(Serialize)]
pub(crate) struct RootFs {
    #[serde(rename = "type")]
    kind: &'static str,
    diff_ids: Vec<Digest>,
}

impl RootFs {
    pub(crate) fn new(diff_ids: Vec<Digest>) -> Self {
        Self {
            kind: "layers",
            diff_ids,
        }
    }
}

/// An error in a config blob.
#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("the image's config is invalid JSON")]
    Json(#[from] serde_json::Error),
    #[error("the image's config has an invalid layer digest")]
    DiffId(#[from] DigestError),
    #[error("the image's file system is of type `{kind}`, only `layers` is supported")]
    RootFs { kind: String },
    #[error("the image has {count} layers, at most {MAX_LAYERS} are supported")]
    TooManyLayers { count: usize },
    #[error("the image's config has {}, but its manifest has {manifest}", plural(*config, "layer"))]
    LayerCount { config: usize, manifest: usize },
}

impl ImageConfig {
    /// Parses a config blob. If it has no platform, the image is assumed to be for Linux on this
    /// architecture.
    pub fn parse(json: &[u8]) -> Result<Self, ConfigError> {
        let wire: wire::Image = serde_json::from_slice(json)?;
        if wire.rootfs.kind != "layers" && !wire.rootfs.kind.is_empty() {
            return Err(ConfigError::RootFs {
                kind: wire.rootfs.kind,
            });
        }
        let diff_ids: Vec<Digest> = wire
            .rootfs
            .diff_ids
            .iter()
            .map(|id| id.parse())
            .collect::<Result<_, _>>()?;
        check_layer_count(diff_ids.len())?;
        let os = if wire.os.is_empty() {
            "linux"
        } else {
            &wire.os
        };
        let host = Platform::host();
        let architecture = if wire.architecture.is_empty() {
            &host.architecture
        } else {
            &wire.architecture
        };
        Ok(Self {
            platform: Platform::new(os, architecture, Some(&wire.variant)),
            created: wire.created,
            author: wire.author,
            defaults: wire.config.into_defaults(),
            diff_ids,
            history: wire.history,
        })
    }
}

/// Refuses an image that has more layers than can be mounted.
pub fn check_layer_count(count: usize) -> Result<(), ConfigError> {
    if count > MAX_LAYERS {
        return Err(ConfigError::TooManyLayers { count });
    }
    Ok(())
}

/// Deserializes `null` as the default, as Go does.
fn lenient<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// The JSON form of a config.
mod wire {
    use super::*;

    #[derive(Default, Deserialize)]
    #[serde(default)]
    pub(super) struct Image {
        #[serde(deserialize_with = "lenient")]
        pub(super) os: String,
        #[serde(deserialize_with = "lenient")]
        pub(super) architecture: String,
        #[serde(deserialize_with = "lenient")]
        pub(super) variant: String,
        pub(super) created: Option<String>,
        #[serde(deserialize_with = "lenient")]
        pub(super) author: String,
        #[serde(deserialize_with = "lenient")]
        pub(super) config: Config,
        #[serde(deserialize_with = "lenient")]
        pub(super) rootfs: RootFs,
        #[serde(deserialize_with = "lenient")]
        pub(super) history: Vec<History>,
    }

    #[derive(Default, Deserialize)]
    #[serde(default)]
    pub(super) struct RootFs {
        #[serde(rename = "type", deserialize_with = "lenient")]
        pub(super) kind: String,
        #[serde(deserialize_with = "lenient")]
        pub(super) diff_ids: Vec<String>,
    }

    /// A set. Go writes it as a map to empty objects.
    type Set = BTreeMap<String, serde::de::IgnoredAny>;

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    pub(super) struct Config {
        #[serde(deserialize_with = "lenient")]
        user: String,
        #[serde(deserialize_with = "lenient")]
        env: Vec<String>,
        entrypoint: Option<Vec<String>>,
        cmd: Option<Vec<String>>,
        #[serde(deserialize_with = "lenient")]
        working_dir: String,
        #[serde(deserialize_with = "lenient")]
        exposed_ports: Set,
        #[serde(deserialize_with = "lenient")]
        volumes: Set,
        #[serde(deserialize_with = "lenient")]
        labels: BTreeMap<String, String>,
        stop_signal: Option<String>,
        healthcheck: Option<Health>,
        shell: Option<Vec<String>>,
        #[serde(deserialize_with = "lenient")]
        on_build: Vec<String>,
    }

    /// Durations are in nanoseconds; 0 stands for the default.
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Health {
        #[serde(deserialize_with = "lenient")]
        test: Vec<String>,
        interval: Option<i64>,
        timeout: Option<i64>,
        start_period: Option<i64>,
        start_interval: Option<i64>,
        retries: Option<i64>,
    }

    impl Config {
        pub(super) fn into_defaults(self) -> ExecutionParameters {
            let non_empty = |words: Option<Vec<String>>| words.filter(|words| !words.is_empty());
            ExecutionParameters {
                user: self.user,
                env: self.env,
                entrypoint: non_empty(self.entrypoint),
                cmd: non_empty(self.cmd),
                working_dir: self.working_dir,
                exposed_ports: self.exposed_ports.into_keys().collect(),
                volumes: self.volumes.into_keys().collect(),
                labels: self.labels,
                stop_signal: self.stop_signal.filter(|signal| !signal.is_empty()),
                healthcheck: self.healthcheck.and_then(Health::into_healthcheck),
                shell: non_empty(self.shell),
                on_build: self.on_build,
            }
        }
    }

    impl Health {
        fn into_healthcheck(self) -> Option<Healthcheck> {
            let test = match self.test.split_first() {
                None => None,
                Some((kind, _)) if kind == "NONE" => Some(HealthTest::Disabled),
                Some((kind, rest)) if kind == "CMD" => Some(HealthTest::Command(rest.to_vec())),
                Some((kind, rest)) if kind == "CMD-SHELL" => {
                    Some(HealthTest::Shell(rest.join(" ")))
                }
                // Docker does not know this form, and would never run it.
                Some(_) => return None,
            };
            let positive =
                |n: Option<i64>| n.and_then(|n| u64::try_from(n).ok()).filter(|n| *n > 0);
            let duration = |nanos: Option<i64>| positive(nanos).map(Duration::from_nanos);
            Some(Healthcheck {
                test,
                interval: duration(self.interval),
                timeout: duration(self.timeout),
                start_period: duration(self.start_period),
                start_interval: duration(self.start_interval),
                retries: positive(self.retries).and_then(|n| u32::try_from(n).ok()),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_fields_are_read_as_empty() {
        let config = ImageConfig::parse(
            br#"{"architecture":"arm64","os":"linux","config":{"Hostname":"","Env":["A=b"],"Cmd":["sh"],
                "Entrypoint":null,"Volumes":null,"ExposedPorts":{"80/tcp":{}},"Labels":null,"OnBuild":null,
                "Healthcheck":{"Test":["CMD-SHELL","curl x"],"Interval":5000000000,"Retries":3,"Timeout":0}},
                "container_config":{"a":1},"created":"2024-01-01T00:00:00Z","history":[{"created_by":"x","empty_layer":true}],
                "rootfs":{"type":"layers","diff_ids":[]}}"#,
        )
        .unwrap();
        assert_eq!(config.platform.to_string(), "linux/arm64/v8");
        assert_eq!(config.defaults.cmd, Some(vec!["sh".to_owned()]));
        assert_eq!(config.defaults.entrypoint, None);
        assert_eq!(
            config.defaults.exposed_ports.iter().next().unwrap(),
            "80/tcp"
        );
        let health = config.defaults.healthcheck.unwrap();
        assert_eq!(health.test, Some(HealthTest::Shell("curl x".into())));
        assert_eq!(
            (health.interval, health.timeout, health.retries),
            (Some(Duration::from_secs(5)), None, Some(3))
        );
        assert!(config.history[0].empty_layer);
        assert!(ImageConfig::parse(br#"{"config":null,"rootfs":null}"#).is_ok());
    }

    #[test]
    fn configs_with_invalid_or_too_many_layers_are_refused() {
        let diff_ids = |ids: &str| {
            ImageConfig::parse(format!(r#"{{"rootfs":{{"diff_ids":[{ids}]}}}}"#).as_bytes())
        };
        assert!(matches!(
            diff_ids(r#""sha256:../x""#),
            Err(ConfigError::DiffId(_))
        ));
        let many = vec![format!("\"{}\"", Digest::of(b"")); 128].join(",");
        assert!(matches!(
            diff_ids(&many),
            Err(ConfigError::TooManyLayers { count: 128 })
        ));
        assert!(matches!(
            ImageConfig::parse(br#"{"rootfs":{"type":"tree"}}"#),
            Err(ConfigError::RootFs { .. })
        ));
        assert!(matches!(
            ImageConfig::parse(b"7"),
            Err(ConfigError::Json(_))
        ));
    }
}
