//! Small tools that several modules share: files, clocks, namespaces, netlink, errors.

pub mod body;
pub mod clock;
pub(crate) mod companion;
pub(crate) mod disk_usage;
pub(crate) mod durable;
pub mod encryption;
pub(crate) mod error_chain;
pub(crate) mod formats;
pub mod host_network;
pub(crate) mod host_paths;
pub(crate) mod http_client;
pub(crate) mod interface_counters;
pub(crate) mod listener;
pub(crate) mod metadata;
pub(crate) mod mount_table;
pub(crate) mod namespace;
pub(crate) mod nfnetlink;
pub(crate) mod nft_batch;
pub(crate) mod packet;
pub(crate) mod rolling_log;
pub(crate) mod routes;
pub(crate) mod tarball;
pub(crate) mod tasks;
pub(crate) mod time_format;
pub(crate) mod xattrs;
