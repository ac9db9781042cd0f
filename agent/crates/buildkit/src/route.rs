//! Routes the calls on `POST /grpc` to their handlers.
//!
//! The generated server traits require every method of a service, and most of those methods exist for LLB. This table
//! lists only the methods that a Dockerfile build needs.

use std::future::ready;
use std::sync::Arc;

use bollard_buildkit_proto::moby::buildkit::v1::frontend::{
    EvaluateRequest, EvaluateResponse, PingRequest, ReadFileRequest, ReadFileResponse,
    StatFileRequest, StatFileResponse,
};
use bollard_buildkit_proto::moby::buildkit::v1::{
    DiskUsageRequest, InfoRequest, ListWorkersRequest,
};
use futures::future::ok;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::grpc::{self, Call, Reply, Status, server_streaming, streaming, unary};
use crate::{BuildKit, control, gateway, tunnel, worker};

const CONTROL: &str = "/moby.buildkit.v1.Control";
const GATEWAY: &str = "/moby.buildkit.v1.frontend.LLBBridge";

impl BuildKit {
    /// Serves a connection from `POST /grpc` until the client closes it, which cancels the builds that it started.
    pub async fn serve_control(
        self: &Arc<Self>,
        connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        let buildkit = self.clone();
        grpc::serve(connection, move |call| {
            Box::pin(answer(buildkit.clone(), call))
        })
        .await;
    }
}

async fn answer(buildkit: Arc<BuildKit>, call: Call) -> Reply {
    let (buildkit, backend) = (&buildkit, &buildkit.backend);
    let path = call.uri().path().to_owned();
    let build = header(&call, "buildkit-controlapi-buildid");
    let job = || buildkit.jobs.get(&build);
    match path.rsplit_once('/') {
        Some((CONTROL, "Solve")) => unary(call, |request| control::solve(buildkit, request)).await,
        Some((CONTROL, "Status")) => {
            server_streaming(call, |request| control::status(buildkit, &request)).await
        }
        Some((CONTROL, "Session")) => {
            let id = header(&call, "x-docker-expose-session-uuid");
            streaming(call, |received| {
                tunnel::serve(buildkit.clone(), id.clone(), received)
            })
            .await
        }
        Some((CONTROL, "ListWorkers")) => {
            unary(call, |_: ListWorkersRequest| ok(worker::list(backend))).await
        }
        Some((CONTROL, "Info")) => unary(call, |_: InfoRequest| ok(worker::info())).await,
        Some((CONTROL, "DiskUsage")) => {
            unary(call, |_: DiskUsageRequest| worker::disk_usage(backend)).await
        }
        // Clients expect a stream of records. On the wire, a unary response is a stream of one.
        Some((CONTROL, "Prune")) => unary(call, |request| worker::prune(backend, request)).await,
        Some((GATEWAY, "Ping")) => unary(call, |_: PingRequest| ok(gateway::ping())).await,
        Some((GATEWAY, "Solve")) => {
            unary(call, |request| gateway::solve(buildkit, job(), request)).await
        }
        Some((GATEWAY, "Return")) => {
            unary(call, |request| ok(gateway::return_result(&job(), request))).await
        }
        Some((GATEWAY, "StatFile")) => {
            let stat = |file: StatFileRequest| ready(no_file::<StatFileResponse>(&file.path));
            unary(call, stat).await
        }
        Some((GATEWAY, "ReadFile")) => {
            let read = |file: ReadFileRequest| ready(no_file::<ReadFileResponse>(&file.file_path));
            unary(call, read).await
        }
        // The image is complete by then.
        Some((GATEWAY, "Evaluate")) => {
            unary(call, |_: EvaluateRequest| ok(EvaluateResponse {})).await
        }
        _ => tonic::Status::unimplemented(format!("wharfie does not implement {path}")).into_http(),
    }
}

/// Returns an empty string if the call does not have the header.
fn header(call: &Call, name: &str) -> String {
    let value = call
        .headers()
        .get(name)
        .and_then(|value| value.to_str().ok());
    value.unwrap_or_default().to_owned()
}

fn no_file<T>(path: &str) -> Result<T, Status> {
    Err(Status::new(format!("{path}: no such file or directory")))
}
