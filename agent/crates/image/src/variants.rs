//! The platforms for which an image exists, so that a service is placed only where it can run.
//!
//! | the image was | its platforms are |
//! |---|---|
//! | built, loaded or pushed for several platforms | the platforms of the images behind its name |
//! | pulled through an index | those that the index lists, although only one image is here |
//! | anything else | the one in its config |

use wharfie_model::image::Variants;

use super::manifest::Document;
use super::proof::read_document;
use super::{Image, ImageId, Images, Platform, Reference};

impl Images {
    /// Returns the variants of an image that was found by `name`, and that has the registry's
    /// `digest` reference, if any.
    pub fn variants(&self, image: &Image, name: &str, digest: Option<&Reference>) -> Variants {
        let view = self.view();
        let metadata = &view.metadata;
        let proof = digest.and_then(|name| metadata.proofs.get(name));
        let proof = proof.map(Vec::as_slice).unwrap_or_default();
        let (mut own, mut offered) = (image.config.platform.clone(), Vec::new());
        for digest in proof {
            let document = read_document(&self.store, digest);
            let entries = match document.map(|body| Document::parse(&body, None)) {
                Some(Ok(Document::Index(entries))) => entries,
                Some(Ok(Document::Image(_))) => continue,
                // An incomplete list would keep services away from nodes that can run them.
                Some(Err(_)) | None => return Variants::new(),
            };
            for entry in entries {
                let Some(platform) = entry.platform else {
                    continue;
                };
                // Pulls go by the index, and some images have the wrong platform in their config.
                if proof.contains(&entry.content.digest) {
                    own = platform.clone();
                }
                offered.push(platform);
            }
        }
        let resolved = metadata.resolve(name).ok().filter(|it| it.id == image.id);
        let index = resolved.and_then(|it| metadata.indexes.get(&it.name?));
        let parts = (index.into_iter().flat_map(|index| &index.images))
            .filter_map(|id| Some((&view.images.get(id)?.config.platform, *id)));
        collect(&offered, parts.chain([(&own, image.id)]))
    }
}

/// Merges the platforms that a registry offers with those whose image is known.
pub(crate) fn collect<'a>(
    offered: &'a [Platform],
    known: impl IntoIterator<Item = (&'a Platform, ImageId)>,
) -> Variants {
    let offered = offered.iter().map(|platform| (platform, None));
    let known = (known.into_iter()).map(|(platform, id)| (platform, Some(id.to_string())));
    // Attestations have the platform `unknown/unknown`, and some tools write no platform at all.
    let is_real = |name: &str| !matches!(name, "" | "unknown");
    (offered.chain(known))
        .filter(|(platform, _)| is_real(&platform.os) && is_real(&platform.architecture))
        .map(|(platform, id)| (platform.short().to_string(), id))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_images_complete_the_offer_and_attestations_are_no_platform() {
        let offered = ["linux/amd64", "linux/arm64/v8", "unknown/unknown"];
        let offered = offered.map(|text| text.parse::<Platform>().unwrap());
        let id = ImageId::of(b"arm64");
        let expected = [
            ("linux/amd64".to_owned(), None),
            ("linux/arm64".to_owned(), Some(id.to_string())),
        ];
        assert_eq!(collect(&offered, [(&offered[1], id)]), expected.into());
    }
}
