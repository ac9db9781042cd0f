//! Makes the compiler check the handlers of `/x/` against the bodies that the endpoint table declares.
//!
//! ```text
//! request: Json<A>   ─► the handler receives a JsonRequest<A>
//! response: Json<B>  ─► the handler returns an ApiResult<Json<B>>
//! ```
//!
//! The OpenAPI description is generated from the same table, so it names the types that the handlers use.

use std::marker::PhantomData;
use std::ops::Deref;

use bytes::Bytes;
use http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendError;

use crate::endpoint::body::{
    Archive, Bodies, BuildLines, Created, Empty, Json, Lines, Log, Relayed,
};
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};

/// Matches an endpoint and runs its handler.
///
/// ```text
/// dispatch! { endpoint, request;
///     StackEndpoint::Deploy { name } => deploy(&context, request, name).await,
/// }
/// ```
///
/// In each arm, `request` has the endpoint's declared request type, and the arm must return its declared response type.
#[macro_export]
macro_rules! dispatch {
    (
        $endpoint:ident, $request:ident;
        $($group:ident::$variant:ident $({ $($param:ident),+ })? => $handler:expr,)+
    ) => {
        match &$endpoint {$(
            $group::$variant $({ $($param),+ })? => {
                let bodies = $group::BODIES.$variant;
                // Many handlers do not read the request.
                #[allow(unused_mut, unused_variables)]
                let mut $request = bodies.request($request);
                bodies.respond($handler)
            }
        )+}
    };
}

pub use dispatch;

impl<In: RequestBody, Out: ResponseBody> Bodies<In, Out> {
    pub fn request(&self, request: ApiRequest) -> In::Request {
        request.into()
    }

    pub fn respond(self, body: ApiResult<Out>) -> ApiResult {
        body?.into_response()
    }
}

/// A kind of body that a request can have.
pub trait RequestBody {
    /// The request as its handler receives it.
    type Request: From<ApiRequest>;
}

impl RequestBody for Empty {
    type Request = ApiRequest;
}

impl<T> RequestBody for Lines<T> {
    type Request = ApiRequest;
}

impl RequestBody for Archive {
    type Request = ApiRequest;
}

impl<T> RequestBody for Json<T> {
    type Request = JsonRequest<T>;
}

/// A request whose body can be read only as a `T`.
pub struct JsonRequest<T>(ApiRequest, PhantomData<fn() -> T>);

impl<T: DeserializeOwned> JsonRequest<T> {
    /// See [`ApiRequest::json`].
    pub async fn json(&mut self) -> Result<T, EngineError> {
        self.0.json().await
    }

    /// See [`ApiRequest::json_exact`].
    pub async fn json_exact(&mut self) -> Result<T, EngineError> {
        self.0.json_exact().await
    }
}

impl<T> From<ApiRequest> for JsonRequest<T> {
    fn from(request: ApiRequest) -> Self {
        Self(request, PhantomData)
    }
}

// There is no `DerefMut`, which would let a handler read the body as another type.
impl<T> Deref for JsonRequest<T> {
    type Target = ApiRequest;

    fn deref(&self) -> &ApiRequest {
        &self.0
    }
}

/// A kind of body that a response can have.
pub trait ResponseBody {
    fn into_response(self) -> ApiResult;
}

impl ResponseBody for Empty {
    fn into_response(self) -> ApiResult {
        response::empty(StatusCode::NO_CONTENT)
    }
}

impl<T: Serialize> ResponseBody for Json<T> {
    fn into_response(self) -> ApiResult {
        response::json(&self.0)
    }
}

impl<T: Serialize> ResponseBody for Created<T> {
    fn into_response(self) -> ApiResult {
        response::json_with_status(StatusCode::CREATED, &self.0)
    }
}

impl<T> ResponseBody for Lines<T> {
    fn into_response(self) -> ApiResult {
        Ok(self.0)
    }
}

impl<T> ResponseBody for BuildLines<T> {
    fn into_response(self) -> ApiResult {
        Ok(self.0)
    }
}

impl ResponseBody for Archive {
    fn into_response(self) -> ApiResult {
        Ok(self.0)
    }
}

impl ResponseBody for Relayed {
    fn into_response(self) -> ApiResult {
        Ok(self.0)
    }
}

impl ResponseBody for Log {
    fn into_response(self) -> ApiResult {
        Ok(self.0)
    }
}

/// Sends the lines of a stream. Sending fails once the client has disconnected.
pub struct LineSender<T>(mpsc::Sender<Bytes>, PhantomData<fn(T)>);

/// Returns a sender and its response, whose headers are sent immediately.
pub fn lines<T>() -> (LineSender<T>, Lines<T>) {
    let (body_tx, response) = response::stream("application/x-ndjson");
    (
        LineSender(body_tx, PhantomData),
        Lines(response, PhantomData),
    )
}

/// Like [`lines`], with the content type of Docker's build output.
pub fn build_lines<T>() -> (LineSender<T>, BuildLines<T>) {
    let (body_tx, response) = response::stream("application/json");
    (
        LineSender(body_tx, PhantomData),
        BuildLines(response, PhantomData),
    )
}

impl<T: Serialize> LineSender<T> {
    pub async fn send(&self, line: &T) -> Result<(), SendError<Bytes>> {
        self.0.send(response::json_line(line)).await
    }

    /// Sends an empty line, which clients skip.
    pub async fn send_keepalive(&self) -> Result<(), SendError<Bytes>> {
        self.0.send(Bytes::from_static(b"\r\n")).await
    }

    /// Waits until the client has disconnected.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}
