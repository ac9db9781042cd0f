//! The kinds of bodies that the table of `/x/` declares. Handlers return these types, and the OpenAPI generator describes
//! them.

use std::marker::PhantomData;

use http::Response;
use wharfie_sys::body::Body;

/// The types of an endpoint's request and response bodies.
pub struct Bodies<In, Out>(pub(super) PhantomData<fn(In) -> Out>);

/// No body. The status of such a response is 204.
pub struct Empty;

/// One JSON value.
pub struct Json<T>(pub T);

/// One JSON value, with the status 201.
pub struct Created<T>(pub T);

/// One JSON value per line.
pub struct Lines<T>(pub Response<Body>, pub PhantomData<T>);

/// One JSON value per line, labeled as plain JSON like Docker's build output.
pub struct BuildLines<T>(pub Response<Body>, pub PhantomData<T>);

/// A tar archive.
pub struct Archive(pub Response<Body>);

/// A connection that is upgraded to carry a TCP connection: see [`wharfie_sys::tcp_relay`].
pub struct Relayed(pub Response<Body>);

/// Container output in Docker's stream format.
pub struct Log(pub Response<Body>);
