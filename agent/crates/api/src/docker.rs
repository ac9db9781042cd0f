//! The Docker Engine API. One implementation serves all versions; [`version`](super::version) has their differences.
//!
//! | module | endpoints |
//! |---|---|
//! | [`system`], [`events`], [`usage`] | ping, version, info; the event stream; disk usage |
//! | [`containers`], [`lifecycle`] | list, inspect, create; start, stop, kill, rename, remove |
//! | [`data_checks`] | none: rejects containers that would start without their data |
//! | [`redefine`] | update; connecting containers to networks |
//! | [`container_details`] | the container details that only the container's host has |
//! | [`attach`], [`exec`], [`logs`], [`wait`], [`process`] | streams; exit codes; top and stats |
//! | [`archive`] | files in containers |
//! | [`build`], [`commit`] | images from Dockerfiles and containers |
//! | [`distribution`] | images in registries |
//! | [`images`], [`volumes`], [`networks`], [`secrets`], [`prune`] | the other objects |
//! | [`swarm`] | services, tasks and nodes of the cluster |
//! | [`service_name`], [`swarm_labels`], [`object_version`], [`content_kind`], [`service_removal`] | none: Swarm's conventions, which the other objects follow too |
//!
//! [`create`] translates Docker's types into the scheduler's, and [`inspect`] back. Both use the types of
//! [`config`](wharfie_api_types::docker::config), so that a container can be created again from the output of `inspect`.

pub(super) mod archive;
pub(super) mod attach;
pub(super) mod build;
pub(super) mod commit;
pub(crate) mod container_details;
mod container_filters;
pub(super) mod containers;
mod content_kind;
pub(super) mod create;
mod data_checks;
pub(super) mod distribution;
pub(crate) mod event_history;
pub(super) mod events;
pub(crate) mod exec;
pub(super) mod images;
pub(super) mod inspect;
pub(super) mod lifecycle;
pub(super) mod logs;
pub(crate) mod lookup;
mod mounts;
mod network_ids;
pub(super) mod networks;
mod object_version;
pub(super) mod phase;
pub(crate) mod plugins;
mod ports;
pub(super) mod process;
mod progress;
pub(super) mod prune;
pub(super) mod redefine;
pub(super) mod secrets;
mod service_name;
mod service_removal;
pub(super) mod swarm;
mod swarm_labels;
pub(super) mod system;
mod terminal;
pub(super) mod usage;
pub(super) mod volumes;
pub(super) mod wait;

/// The newest supported API version, advertised in every response.
pub(super) const API_VERSION: &str = "1.55";

/// The oldest version that is served.
pub(super) const MIN_API_VERSION: &str = "1.24";

/// A Docker-style version, because tools compare against it. `Platform` and `Components` report
/// wharfie's own version.
pub(super) const ENGINE_VERSION: &str = "29.7.2";
