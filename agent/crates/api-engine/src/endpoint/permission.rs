//! The endpoints that exist for a caller with a scope. Every other one is denied, so a new endpoint is too.
//!
//! `endpoint/scoped.txt` repeats the list for review, and for the scenarios.

use crate::endpoint::{
    ClusterEndpoint, ContainerEndpoint, DataEndpoint, Endpoint, ImageEndpoint, StackEndpoint,
    SystemEndpoint, VolumeEndpoint,
};

/// The condition on which a scope may use an endpoint.
pub enum Permission<'a> {
    Denied,
    /// Tells the client that it has a scope.
    Ping,
    /// The handler applies the scope itself, or has nothing to hide.
    Handler,
    /// Like `Handler`, with limited filters.
    Containers,
    /// If this is the scope's stack.
    Stack(&'a str),
    /// If this container is in the stack. The function returns the same endpoint for its ID.
    Container(&'a str, fn(String) -> ContainerEndpoint),
    /// The name stands for the scope's own build.
    Image(&'a str),
    /// `ps` and `up` ask for these in passing. They get an empty view, so that the audit log has only real refusals.
    NoCluster,
    NoPulls,
}

pub fn of(endpoint: &Endpoint) -> Permission<'_> {
    use {ContainerEndpoint as C, StackEndpoint as S};
    match endpoint {
        Endpoint::System(SystemEndpoint::Ping | SystemEndpoint::PingHead) => Permission::Ping,
        Endpoint::System(SystemEndpoint::Version)
        | Endpoint::Volume(VolumeEndpoint::List)
        | Endpoint::Stack(S::UncleanStops)
        | Endpoint::Data(
            DataEndpoint::Build
            | DataEndpoint::OpenBuildContext
            | DataEndpoint::UploadBuildContext { .. },
        ) => Permission::Handler,
        Endpoint::Stack(
            S::Deploy { name }
            | S::Preflight { name }
            | S::Status { name }
            | S::Watch { name }
            | S::Why { name, .. }
            | S::Deployments { name }
            | S::CancelDeployments { name }
            | S::FormerContainers { name }
            | S::FormerLogs { name, .. }
            | S::RollBack { name }
            | S::PauseRollout { name }
            | S::ResumeRollout { name }
            | S::PromoteRollout { name }
            | S::AbortRollout { name }
            | S::PlanDeploy { name }
            | S::PlanRollBack { name }
            | S::PlanPauseRollout { name }
            | S::PlanResumeRollout { name }
            | S::PlanPromoteRollout { name }
            | S::PlanAbortRollout { name },
        ) => Permission::Stack(name),
        Endpoint::Container(C::List) => Permission::Containers,
        Endpoint::Container(C::Inspect { id }) => Permission::Container(id, |id| C::Inspect { id }),
        Endpoint::Container(C::Logs { id }) => Permission::Container(id, |id| C::Logs { id }),
        Endpoint::Container(C::Stats { id }) => Permission::Container(id, |id| C::Stats { id }),
        Endpoint::Image(ImageEndpoint::Inspect { name }) => Permission::Image(name),
        Endpoint::Cluster(ClusterEndpoint::Info) => Permission::NoCluster,
        Endpoint::Data(DataEndpoint::ImagePulls) => Permission::NoPulls,
        _ => Permission::Denied,
    }
}
