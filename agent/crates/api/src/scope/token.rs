//! Limits a connection to the API socket to the scope of a token.
//!
//! ```text
//! gateway, after it has verified the token ─┐
//! `system dial-stdio --token NAME` ─────────┴─► TOKEN_HEADER ─► this request and all later ones on the connection
//! ```
//!
//! The header has a name and no secret. Whoever can open the socket is an administrator, and can only lose by it.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use http::{Request, StatusCode};
use hyper::body::Body as _;
use tokio::time::sleep;
use wharfie_api_types::header::TOKEN_HEADER;
use wharfie_model::ui_access::UiToken;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;

use crate::Context;
use crate::caller::Caller;
use crate::error::EngineError;
use crate::response::ApiResult;

/// The state changes many times per second but its tokens rarely do, so polling is cheaper than watching.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The name of the token that a connection is limited to, once a request has named one.
#[derive(Default)]
pub(crate) struct ConnectionToken(OnceLock<String>);

/// The token of one request, in its extensions.
#[derive(Clone, Debug)]
pub(crate) struct RequestToken {
    name: String,
    /// `None` if there was no such token for a stack when the request arrived.
    row: Option<UiToken>,
}

impl ConnectionToken {
    /// Makes the token the [`Caller`] of a request. A caller that has a scope cannot exchange it for another.
    pub(crate) fn apply<B>(&self, context: &Context, request: &mut Request<B>) {
        let named = request.headers_mut().remove(TOKEN_HEADER);
        let caller = request.extensions_mut().get_mut::<Caller>();
        let Some(caller) = caller.filter(|caller| caller.scope.is_none()) else {
            return;
        };
        if let Some(name) = named {
            (self.0).get_or_init(|| String::from_utf8_lossy(name.as_bytes()).into_owned());
        }
        let Some(name) = self.0.get().cloned() else {
            return;
        };
        let row = context.state().ui_access.tokens.get(&name).cloned();
        let row = row.filter(|row| row.scope.is_some());
        caller.name = format!("token {name}");
        caller.scope = row.as_ref().and_then(|row| row.scope.clone()).map(Arc::new);
        request.extensions_mut().insert(RequestToken { name, row });
    }
}

impl RequestToken {
    /// Serves a request while the token is valid. A build, a pull or a stream is aborted when it expires or is removed.
    ///
    /// # Errors
    ///
    /// Returns a 401 error if the token ends before the response begins.
    pub(crate) async fn while_valid(
        self,
        context: Arc<Context>,
        serving: Pin<&mut (dyn Future<Output = ApiResult> + Send + '_)>,
    ) -> ApiResult {
        self.check(&context)?;
        let mut end = Box::pin(self.end(context));
        let response = tokio::select! {
            response = serving => response?,
            error = &mut end => return Err(error),
        };
        if response.body().size_hint().exact().is_some() {
            return Ok(response);
        }
        // An error instead of the end, so that the client does not take a part for the whole.
        let ended = end.map(|error| Some(Err(std::io::Error::other(error.to_string()))));
        Ok(response.map(|body| {
            let pieces = body
                .into_data_stream()
                .map(Some)
                .chain(stream::iter([None]));
            let pieces = stream::select(pieces, ended.into_stream());
            Body::from_stream(pieces.scan((), |(), piece| std::future::ready(piece)))
        }))
    }

    async fn end(self, context: Arc<Context>) -> EngineError {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.check(&context) {
                return error;
            }
        }
    }

    fn check(&self, context: &Context) -> Result<(), EngineError> {
        let (name, state) = (&self.name, context.state());
        let is_current = |row: &&UiToken| state.ui_access.tokens.get(name) == Some(*row);
        let message = match self.row.as_ref().filter(is_current) {
            Some(row) if !row.has_expired(wall_time()) => return Ok(()),
            Some(_) => format!("the token `{name}` has expired"),
            None => format!("there is no token `{name}` for a stack"),
        };
        Err(EngineError::Hinted {
            status: StatusCode::UNAUTHORIZED,
            message,
            hint: Some("Ask an administrator for a new one: `wharfie token create`.".to_owned()),
        })
    }
}
