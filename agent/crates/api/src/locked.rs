//! The API that a locked manager serves until a user supplies the unlock key.
//!
//! | request | response |
//! |---|---|
//! | `POST /swarm/unlock` | 200 and the node starts, or 401 for a wrong key |
//! | `GET /_ping`, `/info`, `/version` | enough for `docker swarm unlock` |
//! | all others | 503, with the command that unlocks the node |

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use futures::future::select_all;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use wharfie_api_types::x::locked::{LockedInfo, LockedSwarm, LockedVersion, UnlockRequest};
use wharfie_cluster::audit::Recorder;
use wharfie_sys::body::Body;
use wharfie_sys::encryption::NodeKey;
use wharfie_sys::listener;
use wharfie_sys::tasks;

use super::endpoint::{Endpoint, SwarmEndpoint, SystemEndpoint};
use super::error::{Dialect, EngineError};
use super::request::ApiRequest;
use super::response::{self, ApiResult};
use super::{audit, docker, local_client, server};

/// The node's key and the unlock key that unlocked it.
type Unlocked = (NodeKey, String);

/// Serves the sockets until a request supplies the right key. Later clients wait in the sockets'
/// backlog for the full API. Attempts to unlock are recorded, and written once the node has started.
pub async fn wait_for_unlock(
    data_root: &Path,
    listeners: &[UnixListener],
    recorder: &Recorder,
) -> Unlocked {
    let (unlocked_tx, mut unlocked_rx) = mpsc::channel(1);
    loop {
        let accepting = listeners
            .iter()
            .map(|listener| Box::pin(listener::accept(listener)));
        tokio::select! {
            biased;
            Some(unlocked) = unlocked_rx.recv() => return unlocked,
            ((stream, _), ..) = select_all(accepting) => {
                tasks::spawn(serve(stream, data_root.to_owned(), unlocked_tx.clone(), recorder.clone()));
            }
        }
    }
}

async fn serve(
    stream: UnixStream,
    data_root: PathBuf,
    unlocked_tx: mpsc::Sender<Unlocked>,
    recorder: Recorder,
) {
    let caller = local_client::identify(&stream, None);
    let service = service_fn(|request: Request<Incoming>| async {
        let attempt = (!request.method().is_safe()).then(|| audit::attempt_of(&caller, &request));
        let answer = respond(request.map(Body::new), &data_root, &unlocked_tx).await;
        let mut response: Response<Body> =
            answer.unwrap_or_else(|error| error.into_response(Dialect::Wharfie));
        if let Some(attempt) = attempt {
            recorder.record(attempt.answered(response.status().as_u16()));
        }
        server::add_docker_headers(response.headers_mut());
        Ok::<_, Infallible>(response)
    });
    // Serve one request per connection, because the next one may be for the unlocked node. Errors
    // come from clients that disconnect.
    let _ = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

async fn respond(
    request: Request<Body>,
    data_root: &Path,
    unlocked_tx: &mpsc::Sender<Unlocked>,
) -> ApiResult {
    let mut request = ApiRequest::new(request)?;
    match request.endpoint {
        Some(Endpoint::System(SystemEndpoint::Ping | SystemEndpoint::PingHead)) => Ok(Response::new(Body::from("OK"))),
        Some(Endpoint::System(SystemEndpoint::Info)) => response::json(&LockedInfo { swarm: LockedSwarm { local_node_state: "locked".to_owned() } }),
        Some(Endpoint::System(SystemEndpoint::Version)) => response::json(&LockedVersion { api_version: docker::API_VERSION.to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() }),
        Some(Endpoint::Swarm(SwarmEndpoint::Unlock)) => {
            let UnlockRequest { unlock_key } = request.json().await?;
            let unlock_key = unlock_key.trim().to_owned();
            let key =
                NodeKey::unlock(data_root, &unlock_key).ok_or_else(|| EngineError::Hinted {
                    status: StatusCode::UNAUTHORIZED,
                    message: "invalid key".to_owned(),
                    hint: Some(
                        "A manager that was offline while the key was rotated needs the previous key."
                            .to_owned(),
                    ),
                })?;
            // Another request may have unlocked the node first.
            let _ = unlocked_tx.try_send((key, unlock_key));
            response::empty(StatusCode::OK)
        }
        _ => Err(EngineError::Hinted {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: "this manager is locked: its state is encrypted with the cluster's unlock key"
                .to_owned(),
            hint: Some("Run `wharfie cluster unlock`. To get the key, run `wharfie cluster unlock-key` on another manager. If the \
             key is lost, restore a backup on an empty data root.".to_owned()),
        }),
    }
}
