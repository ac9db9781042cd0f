//! The bodies of the `/x/` endpoints, which cover what Docker lacks: stacks, clusters and watches.

pub mod alert;
pub mod audit;
pub mod build;
pub mod cluster;
pub mod container;
pub mod event;
pub mod history;
pub mod host;
pub mod image;
pub mod ingress;
pub mod job;
pub mod locked;
pub mod node;
pub mod overview;
pub mod project_files;
pub mod snapshot;
pub mod source;
pub mod stack;
pub mod ui;
pub mod volume;
