//! Proves that a digest refers to an image.
//!
//! ```text
//! NAME@DIGEST ─hash─► index ─lists─► manifest ─config─► image id
//! ```
//!
//! Anyone can claim a digest: an archive, another node, a `--tag`. The store records a digest reference only if it has the
//! documents that lead from the digest to the image, and keeps them for as long as the reference exists. Every update of
//! the metadata goes through [`verify_new_names`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_sys::tasks::blocking;

use super::manifest::{Document, MAX_MANIFEST_BYTES};
use super::metadata::MetadataStore;
use super::store::ContentStore;
use super::{Digest, ImageError, ImageId, Images, Reference};

/// Two nested indexes and a manifest, as in a pull.
const MAX_DOCUMENTS: usize = 3;

/// Indexes and manifests that another node sends to prove the digests of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DigestProof {
    documents: Vec<String>,
}

impl DigestProof {
    /// Returns whether the documents lead from `digest` to the image.
    pub fn proves(&self, digest: &Digest, image: &ImageId) -> bool {
        self.chain(digest, image).is_some()
    }

    /// Returns the documents that lead from `digest` to the image.
    pub(super) fn chain(&self, digest: &Digest, image: &ImageId) -> Option<Vec<Vec<u8>>> {
        let mut documents: BTreeMap<Digest, Vec<u8>> = (self.documents.iter())
            .map(|text| (Digest::of(text.as_bytes()), text.clone().into_bytes()))
            .collect();
        // Each document is visited once, however often an index lists it.
        let mut take = |digest: &Digest| documents.remove(digest);
        find_chain(digest, image, &mut take, MAX_DOCUMENTS)
    }
}

impl Images {
    /// Returns the proof for all of an image's digest references.
    pub async fn digest_proof(&self, image: &ImageId) -> DigestProof {
        let (store, view) = (self.store.clone(), self.view());
        let names = view.metadata.names_of(image);
        let chains = names
            .iter()
            .filter_map(|name| view.metadata.proofs.get(name));
        let mut digests: Vec<Digest> = chains.flatten().copied().collect();
        digests.sort();
        digests.dedup();
        let read = blocking::<_, ImageError>(move || {
            let documents = digests
                .iter()
                .filter_map(|digest| read_document(&store, digest));
            Ok(documents
                .filter_map(|body| String::from_utf8(body).ok())
                .collect())
        });
        // An incomplete proof is safe: the receiver ignores the digests that it does not cover.
        let documents = read.await.unwrap_or_default();
        DigestProof { documents }
    }

    /// Stores the documents of a proof. The caller blocks garbage collection until it has added the reference.
    pub(super) async fn put_documents(&self, documents: Vec<Vec<u8>>) -> Result<(), ImageError> {
        let store = self.store.clone();
        blocking(move || {
            for document in &documents {
                store.put(document)?;
            }
            Ok(())
        })
        .await
    }
}

/// Verifies the names that an update adds or moves, and records their proofs.
///
/// # Errors
///
/// [`ImageError::UnprovenDigest`], [`ImageError::AmbiguousTag`].
pub(super) fn verify_new_names(
    store: &ContentStore,
    old: &MetadataStore,
    new: &mut MetadataStore,
) -> Result<(), ImageError> {
    let MetadataStore { names, proofs, .. } = new;
    proofs.retain(|name, _| names.contains_key(name));
    for (name, image) in names.iter() {
        if old.names.get(name) != Some(image)
            && let Some(chain) = verify(store, name, image)?
        {
            proofs.insert(name.clone(), chain);
        }
    }
    Ok(())
}

/// Removes the names that the recovery of lost metadata has recorded without a proof.
pub(super) fn remove_unproven_names(store: &ContentStore, metadata: &mut MetadataStore) {
    let mut unproven = Vec::new();
    for (name, image) in &metadata.names {
        if metadata.proofs.contains_key(name) {
            continue;
        }
        match verify(store, name, image) {
            Ok(chain) => metadata
                .proofs
                .extend(chain.map(|chain| (name.clone(), chain))),
            Err(_) => unproven.push(name.clone()),
        }
    }
    for name in unproven {
        tracing::warn!(%name, "removing an image reference that cannot be verified; pull the image again to restore it");
        metadata.names.remove(&name);
        metadata.indexes.remove(&name);
        metadata.unhost(&name);
    }
}

/// Returns the digests of the documents that prove a name; `None` for a tag, which needs no proof.
fn verify(
    store: &ContentStore,
    name: &Reference,
    image: &ImageId,
) -> Result<Option<Vec<Digest>>, ImageError> {
    if name.looks_like_id() {
        let reference = name.to_string();
        return Err(ImageError::AmbiguousTag { reference });
    }
    let Some(digest) = name.digest() else {
        return Ok(None);
    };
    let mut read = |digest: &Digest| read_document(store, digest);
    match find_chain(digest, image, &mut read, MAX_DOCUMENTS) {
        Some(chain) => Ok(Some(chain.iter().map(|body| Digest::of(body)).collect())),
        None => Err(ImageError::UnprovenDigest {
            reference: name.to_string(),
        }),
    }
}

pub(super) fn read_document(store: &ContentStore, digest: &Digest) -> Option<Vec<u8>> {
    let size = store.blob_path(digest).metadata().ok()?.len();
    (size <= MAX_MANIFEST_BYTES).then(|| store.read(digest).ok())?
}

/// Follows at most `depth` documents from `digest` to a manifest of the image. `read` returns only verified content.
fn find_chain(
    digest: &Digest,
    image: &ImageId,
    read: &mut dyn FnMut(&Digest) -> Option<Vec<u8>>,
    depth: usize,
) -> Option<Vec<Vec<u8>>> {
    let remaining = depth.checked_sub(1)?;
    let body = read(digest)?;
    let mut chain = match Document::parse(&body, None).ok()? {
        Document::Image(manifest) => (manifest.config.digest == *image).then(Vec::new)?,
        Document::Index(entries) => (entries.iter())
            .find_map(|entry| find_chain(&entry.content.digest, image, read, remaining))?,
    };
    chain.push(body);
    Some(chain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::oci_manifest;

    fn manifest(config: &str) -> String {
        String::from_utf8(oci_manifest(config.as_bytes(), Vec::new()).to_json()).unwrap()
    }

    fn index(child: &str) -> String {
        let entry =
            serde_json::json!({ "digest": Digest::of(child.as_bytes()), "size": child.len() });
        serde_json::json!({ "schemaVersion": 2, "manifests": [entry] }).to_string()
    }

    /// Returns whether the documents prove that `top` refers to the image with config `a`.
    fn proves(top: &str, documents: &[&String]) -> bool {
        let documents = documents.iter().copied().cloned().collect();
        DigestProof { documents }.proves(&Digest::of(top.as_bytes()), &Digest::of(b"a"))
    }

    #[test]
    fn only_an_unbroken_chain_of_documents_proves_a_digest() {
        let (a, b) = (manifest("a"), manifest("b"));
        let (index_a, index_b) = (index(&a), index(&b));
        let nested = index(&index_a);
        assert!(proves(&a, &[&a]));
        assert!(proves(&index_a, &[&a, &b, &index_a]));
        assert!(proves(&nested, &[&nested, &index_a, &a]));

        assert!(!proves(&a, &[]));
        assert!(!proves(&b, &[&a, &b]));
        assert!(!proves(&index_a, &[&index_a]));
        assert!(!proves(&index_b, &[&index_b, &index_a, &a, &b]));
        let too_deep = index(&nested);
        assert!(!proves(&too_deep, &[&too_deep, &nested, &index_a, &a]));
    }
}
