//! The options of a build that affect its plan.

use std::collections::BTreeMap;

use super::platform::BuildPlatform;
use super::step::NetworkKind;
use crate::ignore::Patterns;

/// The user's build options.
#[derive(Clone, Debug, Default)]
pub struct BuildOptions {
    /// The name or number of the last stage to build; defaults to the last stage in the file.
    pub target: Option<String>,
    pub args: BTreeMap<String, String>,
    /// The platforms of the image and of the host.
    pub platform: BuildPlatform,
    pub build_platform: BuildPlatform,
    /// Labels that override `LABEL`.
    pub labels: BTreeMap<String, String>,
    /// Named contexts: each replaces the stage or image with the same name.
    pub contexts: BTreeMap<String, NamedContext>,
    /// The network for every `RUN` without `--network`.
    pub network: NetworkKind,
    /// The files excluded from the main context.
    pub ignored: Patterns,
}

/// The value of `--build-context NAME=…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamedContext {
    Directory,
    Image(String),
}
