//! A backup repository in the data root of a node, for the location `node:NAME`.
//!
//! ```text
//! restic ── HTTP on 127.0.0.1 ──► [`gateway`] ══ mTLS ══► [`server`] ─► DATA_ROOT/repository
//! ```
//!
//! The directory is an ordinary restic repository. A node serves it only with a token, which the managers pass
//! to the nodes that back up or restore a volume. The certificate of the caller decides its [`rights`].
//!
//! restic's REST protocol runs through the cluster port, so this needs no further program, port or key.

pub(crate) mod gateway;
mod lock_owners;
mod rights;
mod server;

use std::io;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, StatusCode, header};
use wharfie_cluster::Membership;
use wharfie_cluster::peer::{Handler, RequiredRole, Router, refuse};
use wharfie_model::cluster::Secret;
use wharfie_model::sha256::Sha256;
use wharfie_sys::{durable, if_exists};

use self::rights::Rights;
pub use self::rights::manager_routes;
use crate::error::EngineError;

pub(crate) const DIRECTORY: &str = "repository";
const TOKEN_FILE: &str = "repository.token";
const PATH: &str = "/peer/repository/";
const USER: &str = "wharfie";

/// Adds the route of every node.
pub fn routes(router: Router, data_root: &Path, membership: &Arc<Membership>) -> Router {
    let (root, membership): (Arc<Path>, _) = (data_root.into(), membership.clone());
    let handler: Handler = Arc::new(move |caller, request| {
        let (root, membership) = (root.clone(), membership.clone());
        Box::pin(async move {
            match read_token(&root) {
                Ok(Some(token)) if has_token(&request, &token) => {}
                Ok(_) => return refuse(StatusCode::FORBIDDEN, "wrong token"),
                Err(error) => return refuse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            }
            match Rights::of(caller, &membership).await {
                Ok(rights) => server::answer(root, rights, request).await,
                Err(error) => refuse(error.status(), error.to_string()),
            }
        })
    });
    router.route(PATH, RequiredRole::Member, handler)
}

/// `POST /x/host/repository/token`
pub(crate) fn token(data_root: &Path) -> Result<Secret, EngineError> {
    let create = || {
        let token = hex::encode(rand::random::<[u8; 32]>());
        durable::replace(&data_root.join(TOKEN_FILE), token.as_bytes()).map(|()| Secret::new(token))
    };
    let token = read_token(data_root).and_then(|known| known.map_or_else(create, Ok));
    token.map_err(|error| EngineError::internal(&error))
}

fn read_token(data_root: &Path) -> io::Result<Option<Secret>> {
    if_exists::found(std::fs::read_to_string(data_root.join(TOKEN_FILE)).map(Secret::new))
}

/// Compares digests, so that the time reveals nothing about the token.
fn has_token<B>(request: &Request<B>, token: &Secret) -> bool {
    let expected = format!(
        "Basic {}",
        STANDARD.encode(format!("{USER}:{}", token.reveal()))
    );
    request
        .headers()
        .get(header::AUTHORIZATION)
        .is_some_and(|given| Sha256::digest(given) == Sha256::digest(expected))
}
