//! Errors in what a build asks for, found before any step runs.

use thiserror::Error;
use wharfie_image::ReferenceError;
use wharfie_image::config::ConfigError;

/// Why a build request cannot be planned.
#[derive(Debug, Error)]
pub enum RequestError {
    #[error("invalid tag {tag:?}: {cause}")]
    Tag { tag: String, cause: ReferenceError },
    #[error("invalid cache name: {name}: {cause}")]
    CacheName { name: String, cause: ReferenceError },
    #[error("invalid platform: {0}")]
    BasePlatform(String),
    #[error("a build that is limited to a stack cannot use {0}, unless its Dockerfile names it")]
    Unnamed(String),
    #[error(
        "a build that is limited to a stack cannot fetch submodules: add ?submodules=false to {0}"
    )]
    Submodules(String),
    #[error("the build has no platform")]
    NoPlatform,
    #[error("invalid SOURCE_DATE_EPOCH: {0}: expected seconds since 1970")]
    SourceDateEpoch(String),
    /// The limits name processors or memory nodes that this host lacks. The text comes from the runtime.
    #[error("{0}")]
    Cpuset(String),
    #[error(
        "{0}: each RUN, COPY, ADD and WORKDIR adds one, so combine some, or use a multi-stage build"
    )]
    TooManyLayers(ConfigError),
    #[error("{reference}: {cause}")]
    BaseConfig {
        reference: String,
        cause: serde_json::Error,
    },
}
