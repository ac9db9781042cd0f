//! `--resolve-image-digests` and `--lock-image-digests`: replace image tags with digests.
//!
//! The node only knows the digests of images that it has. Any other image must be pulled first.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_api_types::docker::image::ImageInspect;
use wharfie_client::{Client, escape};
use wharfie_compose::{Canonical, Mapping, Tree};
use wharfie_image::Reference;

use crate::error::CliError;

/// Returns the images referenced in the Compose files.
fn images<'a>(canonical: &'a Canonical<'_>) -> BTreeSet<&'a str> {
    canonical
        .section("services")
        .into_iter()
        .flat_map(Mapping::iter)
        .filter_map(|(_, service)| image(service))
        .collect()
}

fn image<'a>(service: &'a Tree<'_>) -> Option<&'a str> {
    match service {
        Tree::Map(service) => match service.get("image")? {
            Tree::Text(name) => Some(name),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the project's images pinned to their digests, indexed by their names in the Compose
/// files.
pub(in crate::commands) async fn pinned(
    client: &Client,
    canonical: &Canonical<'_>,
) -> Result<BTreeMap<String, String>, CliError> {
    let mut pinned = BTreeMap::new();
    // A built image without a name is not in any registry.
    for name in images(canonical) {
        if name.is_empty() || name.contains('@') {
            continue;
        }
        let path = format!("/images/{}/json", escape(name));
        let image: Option<ImageInspect> = client.get_optional(&path).await?;
        let digests = image.map_or_else(Vec::new, |image| image.repo_digests);
        // The same image may have different digests in different repositories.
        let repository = name.parse::<Reference>().ok().map(|name| name.repository());
        let digests = digests.iter().filter_map(|text| text.parse().ok());
        let own = digests.filter(|known: &Reference| Some(known.repository()) == repository);
        let Some(digest) = own.filter_map(|known| known.digest().copied()).next() else {
            return Err(CliError::new(format!("the digest of image `{name}` is unknown"))
                .hint(format!("Pull `{name}` with `wharfie pull`: the node knows the digests of images that it pulled.")));
        };
        pinned.insert(name.to_owned(), format!("{name}@{digest}"));
    }
    Ok(pinned)
}
