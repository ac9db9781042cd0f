//! Registry errors, using the specification's codes, which clients recognize.
//!
//! Source: OCI distribution specification, "Error Codes".

use http::{HeaderValue, Response, StatusCode, header};
use wharfie_image::hosted::PushError;
use wharfie_image::{ErrorKind, ImageError, StoreError};
use wharfie_model::sorted_json;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;

use super::bodies::{ErrorInfo, ErrorList};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    BlobUnknown,
    BlobUploadInvalid,
    BlobUploadUnknown,
    DigestInvalid,
    ManifestBlobUnknown,
    ManifestInvalid,
    ManifestUnknown,
    NameInvalid,
    NameUnknown,
    OutOfOrder,
    SizeInvalid,
    TooManyRequests,
    Unauthorized,
    Unknown,
    Unsupported,
}

impl Code {
    fn text_and_status(self) -> (&'static str, StatusCode) {
        match self {
            Self::BlobUnknown => ("BLOB_UNKNOWN", StatusCode::NOT_FOUND),
            Self::BlobUploadInvalid => ("BLOB_UPLOAD_INVALID", StatusCode::BAD_REQUEST),
            Self::BlobUploadUnknown => ("BLOB_UPLOAD_UNKNOWN", StatusCode::NOT_FOUND),
            Self::DigestInvalid => ("DIGEST_INVALID", StatusCode::BAD_REQUEST),
            Self::ManifestBlobUnknown => ("MANIFEST_BLOB_UNKNOWN", StatusCode::BAD_REQUEST),
            Self::ManifestInvalid => ("MANIFEST_INVALID", StatusCode::BAD_REQUEST),
            Self::ManifestUnknown => ("MANIFEST_UNKNOWN", StatusCode::NOT_FOUND),
            Self::NameInvalid => ("NAME_INVALID", StatusCode::BAD_REQUEST),
            Self::NameUnknown => ("NAME_UNKNOWN", StatusCode::NOT_FOUND),
            Self::OutOfOrder => ("BLOB_UPLOAD_INVALID", StatusCode::RANGE_NOT_SATISFIABLE),
            Self::SizeInvalid => ("SIZE_INVALID", StatusCode::PAYLOAD_TOO_LARGE),
            Self::TooManyRequests => ("TOOMANYREQUESTS", StatusCode::TOO_MANY_REQUESTS),
            Self::Unauthorized => ("UNAUTHORIZED", StatusCode::UNAUTHORIZED),
            Self::Unknown => ("UNKNOWN", StatusCode::INTERNAL_SERVER_ERROR),
            Self::Unsupported => ("UNSUPPORTED", StatusCode::METHOD_NOT_ALLOWED),
        }
    }
}

/// The reason a request is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) code: Code,
    pub(super) message: String,
}

impl Refusal {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(super) fn into_response(self) -> Response<Body> {
        let (code, status) = self.code.text_and_status();
        let message = &self.message;
        let errors = vec![ErrorInfo { code, message }];
        let mut response = Response::new(Body::from(sorted_json::to_vec(&ErrorList { errors })));
        *response.status_mut() = status;
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(header::CONTENT_TYPE, json);
        response
    }
}

impl From<ImageError> for Refusal {
    fn from(error: ImageError) -> Self {
        let message = ErrorChain(&error).to_string();
        let is_wrong_content = matches!(
            error,
            ImageError::Manifest(_)
                | ImageError::Store(
                    StoreError::Digest { .. } | StoreError::Size { .. } | StoreError::Layer { .. }
                )
        );
        if is_wrong_content || error.kind() == ErrorKind::Invalid {
            return Self::new(Code::ManifestInvalid, message);
        }
        tracing::warn!(error = message, "the registry cannot handle a request");
        Self::new(Code::Unknown, message)
    }
}

impl From<PushError> for Refusal {
    fn from(error: PushError) -> Self {
        match error {
            PushError::Missing { .. } => Self::new(Code::ManifestBlobUnknown, error.to_string()),
            PushError::Full => Self::new(Code::TooManyRequests, error.to_string()),
            PushError::Image(error) => error.into(),
        }
    }
}
