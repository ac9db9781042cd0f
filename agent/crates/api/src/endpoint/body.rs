//! The kinds of bodies that the table of `/x/` declares. Handlers return these types, and the OpenAPI generator describes
//! them.

use std::marker::PhantomData;

use http::Response;
use wharfie_sys::body::Body;

/// The types of an endpoint's request and response bodies.
pub(crate) struct Bodies<In, Out>(pub(super) PhantomData<fn(In) -> Out>);

/// No body. The status of such a response is 204.
pub(crate) struct Empty;

/// One JSON value.
pub(crate) struct Json<T>(pub(crate) T);

/// One JSON value, with the status 201.
pub(crate) struct Created<T>(pub(crate) T);

/// One JSON value per line.
pub(crate) struct Lines<T>(pub(crate) Response<Body>, pub(crate) PhantomData<T>);

/// One JSON value per line, labeled as plain JSON like Docker's build output.
pub(crate) struct BuildLines<T>(pub(crate) Response<Body>, pub(crate) PhantomData<T>);

/// A tar archive.
pub(crate) struct Archive(pub(crate) Response<Body>);

/// A connection that is upgraded to carry a TCP connection: see [`wharfie_sys::tcp_relay`].
pub(crate) struct Relayed(pub(crate) Response<Body>);

/// Container output in Docker's stream format.
pub(crate) struct Log(pub(crate) Response<Body>);
