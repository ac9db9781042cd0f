//! Downloads a file over HTTP.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::SystemTime;

use http::{StatusCode, header};
use percent_encoding::percent_decode_str;
use reqwest::Response;
use serde::{Deserialize, Serialize};
use url::{Position, Url};
use wharfie_image::http_client;
use wharfie_model::sha256::Sha256;
use wharfie_syntax::source_url::SourceUrl;
use wharfie_syntax::source_url::redact_urls;
use wharfie_sys::error_chain::ErrorChain;

use super::{FetchError, SourceCredentials, parse_url, write_error};

const MAX_REDIRECTS: usize = 10;
/// BuildKit's name for a file whose URL has none.
const UNNAMED: &str = "__unnamed__";

/// The properties of a downloaded file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Downloaded {
    /// `sha256:…`
    pub digest: String,
    pub modified: SystemTime,
    pub etag: Option<String>,
    /// The final URL after redirects, which the ETag belongs to. See [`location`].
    location: String,
}

/// Returns the name of a file that `ADD` downloads: the last segment of the URL's path.
pub fn file_name(url: &SourceUrl) -> Result<String, FetchError> {
    let url = parse_url(url)?;
    let path = percent_decode_str(url.path()).decode_utf8_lossy();
    let name = Path::new(&*path).file_name().and_then(|name| name.to_str());
    Ok(name.unwrap_or(UNNAMED).to_owned())
}

/// Downloads a file to `path`, and verifies its checksum.
pub async fn download(
    url: &SourceUrl,
    checksum: Option<&str>,
    credentials: &SourceCredentials,
    path: &Path,
) -> Result<Downloaded, FetchError> {
    let response = request(url, credentials, None).await?;
    receive(url, checksum, response, path).await
}

/// Sends the request and follows redirects. The status is 304 if the file is still the `cached` one.
pub async fn request(
    url: &SourceUrl,
    credentials: &SourceCredentials,
    cached: Option<&Downloaded>,
) -> Result<Response, FetchError> {
    let failed = |error: &dyn std::error::Error| request_error(url, error);
    let mut address = parse_url(url)?;
    let (origin, authorization) = (address.origin(), credentials.file_authorization(&address));
    let client = http_client().map_err(|error| failed(&error))?;
    let mut redirects = 0;
    loop {
        let mut request = client.get(address.clone());
        if let Some(value) = authorization
            .as_ref()
            .filter(|_| address.origin() == origin)
        {
            request = request.header(header::AUTHORIZATION, value);
        }
        let cached = cached.filter(|cached| cached.location == location(&address));
        let etag = cached.and_then(|cached| cached.etag.as_ref());
        if let Some(etag) = etag {
            request = request.header(header::IF_NONE_MATCH, etag);
        }
        let response = request.send().await.map_err(|error| failed(&error))?;
        let status = response.status();
        if status.is_success() || status == StatusCode::NOT_MODIFIED && etag.is_some() {
            return Ok(response);
        }
        match header_text(&response, header::LOCATION) {
            Some(target) if status.is_redirection() && redirects < MAX_REDIRECTS => {
                address = address.join(&target).map_err(|error| failed(&error))?;
                if let Some(grant) = credentials.missing_grant(&address) {
                    let url = url.clone();
                    return Err(FetchError::Redirect { url, grant });
                }
                redirects += 1;
            }
            _ => {
                let (url, status) = (url.clone(), status.as_u16());
                return Err(FetchError::Status { url, status });
            }
        }
    }
}

/// Writes the body of a successful response to `path`, and verifies its checksum.
pub async fn receive(
    url: &SourceUrl,
    checksum: Option<&str>,
    mut response: Response,
    path: &Path,
) -> Result<Downloaded, FetchError> {
    let modified = header_text(&response, header::LAST_MODIFIED)
        .and_then(|time| httpdate::parse_http_date(&time).ok())
        .unwrap_or(SystemTime::UNIX_EPOCH);
    // A weak ETag does not promise the same bytes (RFC 9110, 8.8.1).
    let etag = header_text(&response, header::ETAG).filter(|etag| !etag.starts_with("W/"));
    let mut file = File::create(path).map_err(write_error(path))?;
    let mut hash = Sha256::new();
    while let Some(chunk) = (response.chunk().await).map_err(|error| request_error(url, &error))? {
        hash.update(&chunk);
        file.write_all(&chunk).map_err(write_error(path))?;
    }
    let digest = format!("sha256:{}", hex::encode(hash.finalize()));
    if let Some(expected) = checksum.filter(|expected| *expected != digest) {
        return Err(FetchError::Digest {
            url: url.clone(),
            expected: expected.to_owned(),
            actual: digest,
        });
    }
    set_attributes(&file, modified).map_err(write_error(path))?;
    Ok(Downloaded {
        digest,
        modified,
        etag,
        location: location(response.url()),
    })
}

/// Gives a downloaded file the mode and the time that it has in the image.
pub fn set_attributes(file: &File, modified: SystemTime) -> std::io::Result<()> {
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    file.set_modified(modified)
}

/// Strips a URL's credentials and its query, which changes with each request if the URL is signed.
fn location(url: &Url) -> String {
    url[Position::BeforeHost..Position::AfterPath].to_owned()
}

fn header_text(response: &Response, name: header::HeaderName) -> Option<String> {
    Some(response.headers().get(name)?.to_str().ok()?.to_owned())
}

fn request_error(url: &SourceUrl, error: &dyn std::error::Error) -> FetchError {
    FetchError::Request {
        url: url.clone(),
        reason: redact_urls(&ErrorChain(error).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_url_has_a_file_name_without_a_directory() {
        for (path, expected) in [
            ("/a/b.txt?c=d/e", "b.txt"),
            ("/sub/", "sub"),
            ("/", UNNAMED),
            ("/a%20b+c=d&e", "a b+c=d&e"),
            ("/a%2F..%2Fb", "b"),
            ("/a%2F..", UNNAMED),
        ] {
            let url = SourceUrl::new(&format!("http://h{path}"));
            assert_eq!(file_name(&url).unwrap(), expected);
        }
    }
}
