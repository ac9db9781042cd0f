//! Serves the requests that managers forward to this node.

use std::sync::{Arc, OnceLock, Weak};

use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use wharfie_cluster::peer;
use wharfie_cluster::peer::refuse;
use wharfie_sys::body::Body;

use crate::endpoint::{Access, ApiPath};
use crate::proxy::PREFIX;
use crate::request::Origin;
use crate::{Context, server};

/// The server for forwarded requests. Responds with 503 until [`ProxyServer::open`] is called,
/// because the peer port opens before the API is ready. Does not keep the API's context alive.
#[derive(Clone, Default)]
pub struct ProxyServer(Arc<OnceLock<Weak<Context>>>);

impl ProxyServer {
    /// Starts to serve requests. Later calls have no effect.
    pub fn open(&self, context: &Arc<Context>) {
        let _ = self.0.set(Arc::downgrade(context));
    }

    /// Returns the handler for all paths under [`PREFIX`].
    pub fn handler(&self) -> peer::Handler {
        let server = self.clone();
        Arc::new(move |_caller, request| {
            let server = server.clone();
            Box::pin(async move { server.handle(request).await })
        })
    }

    async fn handle(&self, mut request: Request<Incoming>) -> Response<Body> {
        let Some(context) = self.0.get().and_then(Weak::upgrade) else {
            return refuse(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node is starting: its API is not ready yet",
            );
        };
        let Some(uri) = local_uri(request.method(), request.uri()) else {
            return refuse(
                StatusCode::NOT_FOUND,
                "this path is not served to other nodes",
            );
        };
        *request.uri_mut() = uri;
        request.extensions_mut().insert(Origin::Manager);
        server::handle(context, request.map(Body::new)).await
    }
}

/// Returns the URI in the node's own API, or `None` if the endpoint is not served to other nodes.
fn local_uri(method: &Method, uri: &Uri) -> Option<Uri> {
    let path = format!("/{}", uri.path().strip_prefix(PREFIX)?);
    // Nodes never ask for an API version.
    let parsed = ApiPath::parse(&path).filter(|path| !path.has_version())?;
    if parsed.endpoint(method)?.policy().peer == Access::Deny {
        return None;
    }
    let query = uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    let path: PathAndQuery = format!("{path}{query}").parse().ok()?;
    Some(Uri::from(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(forwarded: &str, expected: Option<&str>) {
        let (method, uri) = forwarded.split_once(' ').unwrap();
        let local = local_uri(&method.parse().unwrap(), &uri.parse().unwrap());
        assert_eq!(local.map(|uri| uri.to_string()).as_deref(), expected);
    }

    #[test]
    fn serves_only_paths_that_need_the_host() {
        check(
            "GET /peer/api/containers/1f/logs?follow=1&tail=all",
            Some("/containers/1f/logs?follow=1&tail=all"),
        );
        check("POST /peer/api/exec/1f/start", Some("/exec/1f/start"));
        check(
            "GET /peer/api/x/host/containers",
            Some("/x/host/containers"),
        );
        check("POST /peer/api/x/cluster/leave", None);
        check("GET /peer/api/images/json", None);
        check("GET /peer/api/", None);
        check("GET /peer/api/v1.44/containers/1f/logs", None);
        check("GET /containers/1f/logs", None);
    }
}
