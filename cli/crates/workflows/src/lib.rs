//! The steps that the commands of `wharfie` share: finding the project and its cluster, building, deploying and waiting.
//!
//! | module | what it does |
//! |---|---|
//! | [`args`], [`tls`] | the options that several commands have |
//! | [`project`] | finds the Compose files, variables and name of a project |
//! | [`contexts`] | stores contexts, and decides which cluster a command goes to |
//! | [`docker`], [`nodes`], [`download`], [`image_pull`] | requests that several commands send to the node |
//! | [`plan`], [`deploy`], [`converge`], [`progress`] | previews a change, requests it, waits until it is done, shows its progress |
//! | [`unclean_stops`] | names the containers that a command could not stop cleanly |
//! | [`build`], [`docker_config`] | builds images, and stores registry logins |
//! | [`hosts`] | sets up and upgrades hosts over ssh |
//! | [`log`], [`exec_session`] | prints logs, and runs interactive sessions |
//! | [`settings`], [`systemd`] | the files and the service of this host's node |
//! | [`consent`] | asks before a change that is hard to undo |
//! | [`error`] | errors, hints and exit codes |
//!
//! This crate knows no command, and never depends on the node. `wharfie-commands` parses the command line and combines the steps.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod args;
pub mod build;
pub mod consent;
pub mod contexts;
pub mod converge;
pub mod deploy;
pub mod docker;
pub mod docker_config;
pub mod download;
pub mod error;
pub mod exec_session;
pub mod hosts;
pub mod image_pull;
pub mod log;
pub mod nodes;
pub mod operation;
pub mod plan;
pub mod progress;
pub mod project;
mod secret_commands;
pub mod settings;
pub mod systemd;
pub mod tls;
pub mod unclean_stops;
