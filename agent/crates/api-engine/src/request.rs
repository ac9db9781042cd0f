//! One request, parsed: endpoint, parameters, headers, body, and the client's connection.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use http::request::Parts;
use http::{HeaderMap, Method, Request, header};
use hyper::body::Body as _;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wharfie_api_types::docker::drop_nulls;
use wharfie_model::scope::StackScope;
use wharfie_sys::body;
use wharfie_sys::body::Body;
use wharfie_sys::go_json::Document;

use super::caller::Caller;
use super::endpoint::{ApiPath, Endpoint};
use super::error::{Dialect, EngineError};
use super::query::Params;
use super::socket::Socket;
use super::upload::Upload;
use super::version::ApiVersion;

/// Largest JSON body: a stack with the contents of its secrets and configs is far smaller.
const MAX_JSON_BYTES: usize = 64 << 20;
/// Limits for the body of a caller with a scope. A service has about 30 objects and arrays.
const MAX_COLLECTIONS: usize = 50_000;
const MAX_STRINGS: usize = 500_000;

/// Renames a document's keys to the field names of the expected body.
pub type MatchFields = fn(&mut Document) -> serde_json::Result<()>;

/// How a request reached this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Socket,
    /// Forwarded by a manager.
    Manager,
}

/// A parsed request to be passed to a handler.
#[derive(Debug)]
pub struct ApiRequest {
    /// `None` if the API has no endpoint with this method and path.
    pub endpoint: Option<Endpoint>,
    pub params: Params,
    pub dialect: Dialect,
    pub version: ApiVersion,
    parts: Parts,
    /// A [`Body`] is not `Sync`. The mutex makes the request `Sync`, and is never locked.
    body: Mutex<UnreadBody>,
}

/// A body that no handler has read. The server still drains it, because a client whose connection
/// is closed while it is sending gets a broken pipe instead of the response.
#[derive(Debug, Default)]
struct UnreadBody(Body);

impl Drop for UnreadBody {
    fn drop(&mut self) {
        if !self.0.is_end_stream() {
            drop(Upload::new(std::mem::take(&mut self.0)));
        }
    }
}

impl ApiRequest {
    /// Parses the path and the parameters.
    ///
    /// # Errors
    ///
    /// [`EngineError::NoRoute`] for a path with empty segments or broken escapes, so that each
    /// resource has exactly one path. [`EngineError::BadRequest`] for an unknown version.
    pub fn new(request: Request<Body>) -> Result<Self, EngineError> {
        let (parts, body) = request.into_parts();
        let path = ApiPath::parse(parts.uri.path()).ok_or(EngineError::NoRoute)?;
        let version = path.version()?;
        if path.has_empty_segment() {
            return Err(EngineError::NoRoute);
        }
        let endpoint = path.endpoint(&parts.method);
        let dialect = endpoint.as_ref().map_or(Dialect::Docker, Endpoint::dialect);
        let params = Params::of(&parts.uri);
        Ok(Self {
            endpoint,
            params,
            dialect,
            version: version.unwrap_or_default(),
            parts,
            body: Mutex::new(UnreadBody(body)),
        })
    }

    pub fn method(&self) -> &Method {
        &self.parts.method
    }

    /// Returns the undecoded query string after the `?`.
    pub(super) fn query(&self) -> Option<&str> {
        self.parts.uri.query()
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.parts.headers
    }

    pub fn origin(&self) -> Origin {
        self.parts
            .extensions
            .get()
            .copied()
            .unwrap_or(Origin::Socket)
    }

    /// Returns the sender, or `None` if a manager has forwarded the request.
    pub fn caller(&self) -> Option<&Caller> {
        self.parts.extensions.get()
    }

    /// Returns the stack that the sender is limited to, or `None` for an administrator.
    pub fn scope(&self) -> Option<&StackScope> {
        self.caller()?.scope.as_deref()
    }

    /// Returns a header as a string, or `None` if it is not a valid string.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.parts
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
    }

    /// Takes the body out of the request, unread.
    pub fn take_body(&mut self) -> Body {
        let body = self.body.get_mut();
        std::mem::take(&mut body.0)
    }

    /// Replaces the body with one of unknown length.
    pub(super) fn set_body(&mut self, body: Body) {
        self.parts.headers.remove(header::CONTENT_LENGTH);
        self.body = Mutex::new(UnreadBody(body));
    }

    /// Returns the client's connection, or `None` if a manager forwarded the request.
    pub fn socket(&self) -> Option<Arc<Socket>> {
        self.parts.extensions.get().cloned()
    }

    /// Takes the raw connection, which becomes available after the 101 response. Returns `None` if
    /// the client did not request an upgrade.
    pub(crate) fn take_upgrade(&mut self) -> Option<hyper::upgrade::OnUpgrade> {
        self.header("upgrade")?;
        self.parts.extensions.remove()
    }

    /// Reads the body as JSON. Fields that are `null` count as absent; an empty body is `{}`. On
    /// Docker's endpoints, field names match regardless of case, as they do in dockerd.
    ///
    /// # Errors
    ///
    /// [`EngineError::BadRequest`] if the JSON is invalid, too long or incomplete.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, EngineError> {
        self.json_with(Document::match_fields::<T>).await
    }

    /// Like [`ApiRequest::json`], for a type that does not reveal its field names because it has
    /// raw JSON or a flattened struct. `match_fields` supplies the names.
    ///
    /// # Errors
    ///
    /// Same as [`ApiRequest::json`].
    pub async fn json_with<T: DeserializeOwned>(
        &mut self,
        match_fields: MatchFields,
    ) -> Result<T, EngineError> {
        let bytes = self.read_body().await?;
        let document = if bytes.iter().all(u8::is_ascii_whitespace) {
            Document::default()
        } else {
            serde_json::from_slice(&bytes).map_err(invalid_json)?
        };
        self.decode(document, match_fields)
    }

    /// Reads one JSON value, as [`ApiRequest::json`] does, and leaves the rest in the body. The
    /// rest is a process's input, which may never end.
    ///
    /// # Errors
    ///
    /// Same as [`ApiRequest::json`].
    pub(crate) async fn first_json<T: DeserializeOwned>(&mut self) -> Result<T, EngineError> {
        let has_length = self.parts.headers.contains_key(header::CONTENT_LENGTH);
        let mut chunks = self.take_body().into_data_stream();
        let mut read = Vec::new();
        while let Some(chunk) = chunks.next().await {
            read.extend_from_slice(&chunk.map_err(|error| unreadable_body(&error))?);
            if read.len() > MAX_JSON_BYTES {
                return Err(EngineError::BadRequest(
                    "the request body is too large".into(),
                ));
            }
            let mut values = serde_json::Deserializer::from_slice(&read).into_iter();
            let document = match values.next() {
                Some(Err(error)) if !error.is_eof() => return Err(invalid_json(error)),
                None | Some(Err(_)) => continue,
                Some(Ok(document)) => document,
            };
            let rest = Bytes::copy_from_slice(read.get(values.byte_offset()..).unwrap_or_default());
            if !has_length {
                let rest = futures::stream::iter([Ok(rest)]);
                self.set_body(Body::from_stream(rest.chain(chunks)));
            }
            return self.decode(document, Document::match_fields::<T>);
        }
        if read.iter().all(u8::is_ascii_whitespace) {
            return self.decode(Document::default(), Document::match_fields::<T>);
        }
        Err(EngineError::BadRequest(
            "the JSON in the request body is incomplete".into(),
        ))
    }

    /// Reads the body as JSON of our own API, where `null` has a meaning (a variable to unset).
    ///
    /// # Errors
    ///
    /// As [`ApiRequest::json`].
    pub async fn json_exact<T: DeserializeOwned>(&mut self) -> Result<T, EngineError> {
        let bytes = self.read_body().await?;
        serde_json::from_slice(&bytes).map_err(invalid_json)
    }

    /// Deserializes a document in which `null` counts as absent.
    fn decode<T: DeserializeOwned>(
        &self,
        mut document: Document,
        match_fields: MatchFields,
    ) -> Result<T, EngineError> {
        if self.dialect == Dialect::Docker {
            match_fields(&mut document).map_err(invalid_json)?;
        }
        let mut value = Value::from(document);
        drop_nulls(&mut value);
        serde_json::from_value(value).map_err(invalid_json)
    }

    async fn read_body(&mut self) -> Result<Bytes, EngineError> {
        let bytes = body::collect(self.take_body(), MAX_JSON_BYTES).await;
        let bytes = bytes.map_err(|error| unreadable_body(&*error))?;
        if self.scope().is_some() && has_too_many_values(&bytes) {
            return Err(EngineError::BadRequest(format!(
                "the request body has more than {MAX_COLLECTIONS} objects and arrays, or more than {MAX_STRINGS} strings"
            )));
        }
        Ok(bytes)
    }
}

/// Counts without parsing, because an empty object takes a kilobyte once its defaults are filled in.
fn has_too_many_values(json: &[u8]) -> bool {
    let (mut collections, mut strings) = (0, 0);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'{' | b'[' => collections += 1,
            b'"' => {
                strings += 1;
                while let Some(byte) = bytes.next().filter(|byte| **byte != b'"') {
                    if *byte == b'\\' {
                        bytes.next();
                    }
                }
            }
            _ => {}
        }
    }
    collections > MAX_COLLECTIONS || strings > MAX_STRINGS
}

fn invalid_json(error: serde_json::Error) -> EngineError {
    EngineError::BadRequest(format!("invalid JSON in the request body: {error}"))
}

fn unreadable_body(error: &dyn std::error::Error) -> EngineError {
    EngineError::BadRequest(format!("cannot read the request body: {error}"))
}

#[cfg(test)]
mod tests;
