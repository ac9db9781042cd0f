//! Stores attestations in an index: as an image of an unknown platform, whose layers are in-toto statements.
//!
//! Source: moby/buildkit, `docs/attestations/attestation-storage.md`.

use serde::Serialize;
use serde_json::Value;
use wharfie_dockerfile::image::ImageSettings;
use wharfie_model::sorted_json;

use super::{Attestation, NewBlob};
use crate::config::RootFs;
use crate::manifest::write::{Entry, OciManifest};
use crate::manifest::{Descriptor, OCI_CONFIG, OCI_MANIFEST};
use crate::{Platform, Reference};

const IN_TOTO: &str = "application/vnd.in-toto+json";
/// The operating system and the architecture of an attestation.
const UNKNOWN: &str = "unknown";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Statement<'a> {
    #[serde(rename = "_type")]
    kind: &'static str,
    predicate_type: &'static str,
    subject: &'a [Subject],
    predicate: &'a Value,
}

/// The image that a statement is about, under one of its names.
#[derive(Serialize)]
struct Subject {
    name: String,
    digest: DigestSet,
}

#[derive(Serialize)]
struct DigestSet {
    sha256: String,
}

#[derive(Serialize)]
struct Config {
    architecture: &'static str,
    os: &'static str,
    config: ImageSettings,
    rootfs: RootFs,
}

/// Builds the blobs of an attestation: the statements about an image, their config, and finally
/// their manifest.
pub(super) fn blobs(
    names: &[Reference],
    platform: &Platform,
    manifest: &Descriptor,
    attestations: &[Attestation],
) -> Vec<NewBlob> {
    let subjects = subjects(names, platform, manifest);
    let (mut blobs, mut layers) = (Vec::new(), Vec::new());
    for attestation in attestations {
        let statement = Statement {
            kind: "https://in-toto.io/Statement/v0.1",
            predicate_type: attestation.predicate_type,
            subject: &subjects,
            predicate: &attestation.predicate,
        };
        let blob = NewBlob::new(IN_TOTO, sorted_json::to_vec(&statement));
        let annotation = ("in-toto.io/predicate-type", attestation.predicate_type);
        layers.push(Entry::new(blob.descriptor.clone()).with_annotations([annotation]));
        blobs.push(blob);
    }
    let config = Config {
        architecture: UNKNOWN,
        os: UNKNOWN,
        config: ImageSettings::default(),
        rootfs: RootFs::new(blobs.iter().map(|blob| blob.descriptor.digest).collect()),
    };
    let config = NewBlob::new(OCI_CONFIG, sorted_json::to_vec(&config));
    let manifest = OciManifest::new(&config.descriptor, &layers).to_json();
    blobs.push(config);
    blobs.push(NewBlob::new(OCI_MANIFEST, manifest));
    blobs
}

/// Returns the index entry for the manifest of an image's attestation.
pub(super) fn entry(image: &Descriptor, attestation: &Descriptor) -> Entry {
    let platform = Platform {
        os: UNKNOWN.to_owned(),
        architecture: UNKNOWN.to_owned(),
        variant: None,
    };
    Entry::new(attestation.clone())
        .with_platform(platform)
        .with_annotations([
            (
                "vnd.docker.reference.digest",
                image.digest.to_string().as_str(),
            ),
            ("vnd.docker.reference.type", "attestation-manifest"),
        ])
}

fn subjects(names: &[Reference], platform: &Platform, manifest: &Descriptor) -> Vec<Subject> {
    let subject = |name| Subject {
        name,
        digest: DigestSet {
            sha256: manifest.digest.hex(),
        },
    };
    if names.is_empty() {
        return vec![subject("_".to_owned())];
    }
    let platform = platform.to_string().replace('/', "%2F");
    let purl = |name: &Reference| {
        let (repository, tag) = (name.familiar_repository(), name.tag().unwrap_or("latest"));
        format!("pkg:docker/{repository}@{tag}?platform={platform}")
    };
    names.iter().map(purl).map(subject).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_an_attestation_are_stable() {
        let image = NewBlob::new(OCI_MANIFEST, b"x".to_vec()).descriptor;
        let fact = Attestation {
            predicate_type: "example/fact",
            predicate: Value::Bool(true),
        };
        let (name, platform) = ("app:1".parse().unwrap(), "linux/amd64".parse().unwrap());
        let blobs = blobs(&[name], &platform, &image, &[fact]);
        let statement = concat!(
            r#"{"_type":"https://in-toto.io/Statement/v0.1","predicate":true,"predicateType":"example/fact","#,
            r#""subject":[{"digest":{"sha256":"2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"},"#,
            r#""name":"pkg:docker/app@1?platform=linux%2Famd64"}]}"#,
        );
        assert_eq!(str::from_utf8(&blobs[0].content), Ok(statement));
        // The entry has the digest of the manifest, which has the digests of the other blobs.
        let expected = concat!(
            r#"{"annotations":{"vnd.docker.reference.digest":"sha256:2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881","#,
            r#""vnd.docker.reference.type":"attestation-manifest"},"#,
            r#""digest":"sha256:2fa45f419b0ef1cdd48e288b9e54c2c50f1970c3fe8cfd125284da45e6139ac4","#,
            r#""mediaType":"application/vnd.oci.image.manifest.v1+json","platform":{"architecture":"unknown","#,
            r#""os":"unknown"},"size":445}"#,
        );
        let entry = sorted_json::to_value(&entry(&image, &blobs[2].descriptor));
        assert_eq!(entry.to_string(), expected);
    }
}
