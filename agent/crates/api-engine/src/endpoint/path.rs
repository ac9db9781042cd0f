//! Splits the path of a request into its API version and its decoded segments.

use http::Method;
use percent_encoding::percent_decode_str;

use super::{Endpoint, router};
use crate::error::EngineError;
use crate::version::ApiVersion;

/// The path of a request. Each segment is decoded separately, so an escaped slash never starts a new segment.
#[derive(Debug)]
pub struct ApiPath {
    /// The first segment, such as `v1.44`, if it is a version. The node may not support this version.
    version: Option<String>,
    segments: Vec<String>,
}

impl ApiPath {
    /// Returns `None` if the path has an invalid escape or is not UTF-8.
    pub fn parse(path: &str) -> Option<Self> {
        let escaped = path.strip_prefix('/').unwrap_or_default().split('/');
        let mut segments: Vec<String> = escaped.map(decode).collect::<Option<_>>()?;
        let has_version = !matches!(ApiVersion::parse(segments.first()?), Ok(None));
        let version = has_version.then(|| segments.remove(0));
        Some(Self { version, segments })
    }

    pub fn has_version(&self) -> bool {
        self.version.is_some()
    }

    /// Returns the API version that the client asks for.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] if the version is too old or too new.
    pub fn version(&self) -> Result<Option<ApiVersion>, EngineError> {
        self.version.as_deref().map_or(Ok(None), ApiVersion::parse)
    }

    /// Reports whether the path is `/`, ends with a slash, or has two slashes in a row.
    pub(crate) fn has_empty_segment(&self) -> bool {
        self.segments.is_empty() || self.segments.iter().any(String::is_empty)
    }

    /// Reports whether a segment is `.` or `..`. The API treats both as ordinary names.
    pub fn has_dot_segment(&self) -> bool {
        (self.segments.iter()).any(|segment| matches!(segment.as_str(), "." | ".."))
    }

    /// Returns the endpoint with this method and path, if there is one.
    pub fn endpoint(&self, method: &Method) -> Option<Endpoint> {
        if self.has_empty_segment() {
            return None;
        }
        router::find(method, &self.segments)
    }
}

fn decode(segment: &str) -> Option<String> {
    // `percent_decode_str` would pass an invalid escape through unchanged.
    let are_escapes_valid = segment.split('%').skip(1).all(|rest| {
        let digits = rest.as_bytes().get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    });
    let decoded = percent_decode_str(segment).decode_utf8().ok()?;
    are_escapes_valid.then(|| decoded.into_owned())
}
