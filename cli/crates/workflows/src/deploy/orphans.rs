//! Decides how the services that are not in the Compose files are removed, and sends the requests.

use hyper::Method;
use scheduler::status::StackStatus;
use wharfie_api_types::x::stack::{DownRequest, ServicesRequest};
use wharfie_client::{ApiError, Client};

use super::send_request;
use crate::converge::stack_path;

/// The orphaned services of a stack. A `run` container that has not exited is never removed.
#[derive(Debug, Default)]
pub struct Orphans {
    /// The services that are taken down.
    pub unused: Vec<String>,
    /// The services whose containers are only stopped and removed, because `down` would also remove
    /// their `run` containers.
    pub in_use: Vec<String>,
}

impl Orphans {
    pub fn of(stack: &StackStatus, is_orphan: impl Fn(&str) -> bool) -> Self {
        let mut orphans = Self::default();
        for service in stack.services.iter().filter(|it| is_orphan(&it.name)) {
            let containers = || service.containers.iter();
            if !containers().any(|it| it.one_off && !it.state.is_terminal()) {
                orphans.unused.push(service.name.clone());
            } else if service.job.is_some()
                || service.is_asleep
                || containers().any(|it| !it.one_off)
            {
                orphans.in_use.push(service.name.clone());
            }
        }
        orphans
    }

    pub fn names(&self) -> Vec<String> {
        self.unused.iter().chain(&self.in_use).cloned().collect()
    }

    /// Takes down the unused services, and stops the others, since `rm` alone would not end a
    /// schedule. Returns the revision of the last request, if any was needed.
    pub async fn stop(
        &self,
        client: &Client,
        stack: &str,
        timeout: Option<i64>,
    ) -> Result<Option<u64>, ApiError> {
        let mut revision = None;
        // An empty list would mean the whole project.
        if !self.unused.is_empty() {
            let request = DownRequest {
                services: self.unused.clone(),
                timeout,
                ..DownRequest::default()
            };
            let path = stack_path(stack, "/down");
            let accepted = send_request(client, Method::POST, &path, &request).await?;
            revision = Some(accepted.revision);
        }
        let stopped = self.send_in_use(client, stack, "/stop", timeout).await?;
        Ok(stopped.or(revision))
    }

    /// Removes the containers that [`Self::stop`] only stops. A container that is still running
    /// falls back to its own stop timeout. Returns the revision of the request, if one was needed.
    pub async fn remove(&self, client: &Client, stack: &str) -> Result<Option<u64>, ApiError> {
        self.send_in_use(client, stack, "/rm", None).await
    }

    async fn send_in_use(
        &self,
        client: &Client,
        stack: &str,
        action: &str,
        timeout: Option<i64>,
    ) -> Result<Option<u64>, ApiError> {
        if self.in_use.is_empty() {
            return Ok(None);
        }
        let request = ServicesRequest {
            services: self.in_use.clone(),
            timeout,
            stop: true,
            ..ServicesRequest::default()
        };
        let path = stack_path(stack, action);
        let accepted = send_request(client, Method::POST, &path, &request).await?;
        Ok(Some(accepted.revision))
    }
}
