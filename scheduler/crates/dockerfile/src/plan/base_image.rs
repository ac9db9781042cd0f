//! The images that a plan requests from its caller.

use super::platform::BuildPlatform;
use crate::image::ImageDocument;

/// An image that a plan needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageRequest {
    pub reference: String,
    pub platform: BuildPlatform,
}

/// An image that the caller has found.
#[derive(Clone, Debug)]
pub struct BaseImage {
    /// The digest of the image's config.
    pub id: String,
    pub document: ImageDocument,
}
