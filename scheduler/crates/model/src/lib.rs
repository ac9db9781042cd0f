//! The objects that wharfie stores, replicates and sends to nodes, with one module per noun.
//!
//! Besides the types, this crate holds the rules that managers and nodes must apply in the same
//! way: [`notation`]s, [`restart`] policies, [`dependency`] order and templates. It never performs
//! I/O, never reads a clock, and knows nothing about the cluster's state as a whole.
//!
//! # Example
//!
//! This example orders services so that each service starts after its dependencies.
//!
//! ```
//! use wharfie_model::dependency::DependencyGraph;
//!
//! let services = [("web", vec!["api"]), ("api", vec!["db"]), ("db", vec![])];
//! let graph = DependencyGraph::of_edges(services.into_iter());
//!
//! assert_eq!(graph.start_order(), Ok(vec!["db", "api", "web"]));
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod alert;
pub mod alert_receiver;
pub mod assignment;
pub mod autoscale;
pub mod autoscale_check;
pub mod backup;
pub mod canary;
pub mod cluster;
pub mod commit;
pub mod container;
pub mod content;
pub mod content_template;
pub mod copies;
pub mod data;
pub mod database;
pub mod dependency;
pub mod deploy_options;
pub mod deployment;
pub mod device_request;
pub mod dns_challenge;
pub mod execution;
pub mod fencing;
pub mod go_template;
pub mod host_tie;
pub mod htpasswd;
pub mod http_route;
pub mod http_url;
pub mod id;
pub mod image;
pub mod interruption;
pub mod join;
pub mod lease;
pub mod load;
pub mod log_driver;
pub mod network;
pub mod network_options;
pub mod node;
pub mod node_health;
pub mod node_limit;
pub mod notation;
pub mod operation;
pub mod pending_deployment;
pub mod plugin;
pub mod pre_start;
pub mod quantity;
pub mod reason;
pub mod rebalance;
pub mod restart;
pub mod rollout;
pub mod route_rules;
pub mod run;
pub mod schedule;
pub mod scope;
pub mod service;
pub mod sha256;
pub mod slot;
pub mod sorted_json;
pub mod source;
pub mod source_ranges;
pub mod stack;
pub mod stack_directory;
pub mod survey;
pub mod task;
pub mod task_history;
pub mod task_report;
pub mod template_budget;
pub mod time;
pub mod ui_access;
pub mod unclean_stop;
pub mod update_order;
pub mod variables;
pub mod virtual_address;
pub mod volume;
