//! The domains that the ingress serves, and their certificates.

use serde::{Deserialize, Serialize};
use wharfie_model::time::Timestamp;

/// The domains of all stacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct IngressStatus {
    pub routes: Vec<RouteStatus>,
    /// Reasons why this node cannot serve the domains, as sentences.
    pub problems: Vec<String>,
    /// The root certificate of the cluster's local authority in PEM format, once a domain has needed it.
    #[serde(default)]
    pub local_root: Option<String>,
}

/// The requests of all routes, since the ingress process of each node has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct IngressRequests {
    pub routes: Vec<RouteRequests>,
    /// The upper bounds of the buckets in `ByDuration`, in seconds. The last bucket has none.
    pub duration_bounds: Vec<f64>,
    /// The nodes that did not respond, so that their requests are missing.
    pub silent_nodes: Vec<String>,
}

/// The completed requests of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct RouteRequests {
    /// `app.example.com/api`; empty for requests to unknown domains and paths.
    pub route: String,
    pub stack: String,
    pub service: String,
    pub requests: u64,
    /// Responses with a 5xx status, and gRPC calls that have ended with a server error.
    pub errors: u64,
    /// Requests by the time until their response ended.
    pub by_duration: Vec<u64>,
}

/// A domain and its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct RouteStatus {
    pub host: String,
    pub path: String,
    /// `stack_service`
    pub service: String,
    /// `None` for a redirect, and if a plan was applied before the image could be inspected.
    pub port: Option<u16>,
    /// Number of containers that receive requests, on a network where the host can reach them.
    pub serving: usize,
    /// Number of additional containers that receive requests but are paused, so their requests
    /// wait.
    #[serde(default)]
    pub paused: usize,
    pub certificate: CertificateStatus,
    /// The names of the route's rules.
    #[serde(default)]
    pub rules: Vec<String>,
    /// Why the rules cannot be applied, so that the route refuses requests.
    #[serde(default)]
    pub problem: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub enum CertificateStatus {
    /// Plain HTTP.
    Off,
    /// A certificate from the stack's secrets.
    Given {
        not_after: Timestamp,
    },
    /// A certificate from the stack's secrets that is unusable, with the reason.
    Unusable(String),
    /// The ingress serves a different certificate for the domain, from the secrets of this service
    /// (`stack_service`).
    Superseded {
        by: String,
    },
    Pending,
    Valid {
        not_after: Timestamp,
    },
    /// A certificate from the cluster's local authority.
    Local {
        not_after: Timestamp,
    },
    Failed {
        reason: String,
        retry_at: Timestamp,
    },
}
