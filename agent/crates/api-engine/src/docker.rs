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
//! | [`commit`] | images from containers |
//! | [`distribution`] | images in registries |
//! | [`images`], [`volumes`], [`networks`], [`secrets`], [`prune`] | the other objects |
//! | [`swarm_cluster`] | the cluster in `/swarm` and `/info` |
//! | [`service_name`], [`swarm_labels`], [`object_version`], [`content_kind`], [`service_removal`] | none: Swarm's conventions, which the other objects follow too |
//!
//! Builds, and Swarm's services, tasks and nodes, share their code with `/x/` and are in `wharfie-api`.
//!
//! [`create`] translates Docker's types into the scheduler's, and [`inspect`] back. Both use the types of
//! [`config`](wharfie_api_types::docker::config), so that a container can be created again from the output of `inspect`.

pub mod archive;
pub mod attach;
pub mod commit;
pub mod container_details;
mod container_filters;
pub mod containers;
pub mod content_kind;
pub mod create;
mod data_checks;
pub mod distribution;
pub mod event_history;
pub mod events;
pub mod exec;
pub mod images;
pub mod inspect;
pub mod lifecycle;
pub mod logs;
pub mod lookup;
pub mod mounts;
pub mod network_ids;
pub mod networks;
pub mod object_version;
pub mod phase;
pub mod plugins;
mod ports;
pub mod process;
mod progress;
pub mod prune;
pub mod redefine;
pub mod secrets;
pub mod service_name;
pub mod service_removal;
pub mod swarm_cluster;
pub mod swarm_labels;
pub mod system;
mod terminal;
pub mod usage;
pub mod volumes;
pub mod wait;

/// The newest supported API version, advertised in every response.
pub const API_VERSION: &str = "1.55";

/// The oldest version that is served.
pub(super) const MIN_API_VERSION: &str = "1.24";

/// A Docker-style version, because tools compare against it. `Platform` and `Components` report
/// wharfie's own version.
pub const ENGINE_VERSION: &str = "29.7.2";
