use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::FutureExt as _;
use futures::stream;
use parking_lot::Mutex;
use wharfie_sys::error_chain::ErrorChain;

use super::*;
use crate::{ImportOptions, RegistryHosts};

/// A fault of one provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Gone,
    /// Closes the connection after this many bytes of each response.
    ClosesAfter(usize),
    /// Sends this many bytes and is then gone for good.
    DiesAfter(usize),
    WrongByte,
    SendsTooMuch,
    /// Is busy for this many requests.
    Busy(usize),
}

/// Providers with the same image.
struct FaultyProviders {
    images: Arc<Images>,
    id: ImageId,
    faults: Vec<Fault>,
    request_count: AtomicUsize,
    /// `provider offset` of each request.
    requests: Mutex<Vec<String>>,
    dead: Mutex<Vec<usize>>,
}

impl ImageProviders for FaultyProviders {
    fn open_delta(
        &self,
        _: usize,
        _: DeltaRequest,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>> {
        async { Err(BlobError::Failed("it sends only blobs".into())) }.boxed()
    }

    fn open_blob(
        &self,
        provider: usize,
        blob: Digest,
        offset: u64,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>> {
        async move {
            let earlier = self.request_count.fetch_add(1, Ordering::Relaxed);
            let path = self.images.blob_path(&self.id, &blob).await.unwrap();
            let mut requests = self.requests.lock();
            requests.push(format!("{provider} {offset}"));
            if self.dead.lock().contains(&provider) {
                return Err(BlobError::Failed("it is gone".into()));
            }
            let content = std::fs::read(path).unwrap();
            let mut rest = content[usize::try_from(offset).unwrap()..].to_vec();
            match self.faults[provider] {
                Fault::None => {}
                Fault::Gone => return Err(BlobError::Failed("it is gone".into())),
                Fault::ClosesAfter(bytes) => rest.truncate(bytes),
                Fault::DiesAfter(bytes) => {
                    rest.truncate(bytes);
                    self.dead.lock().push(provider);
                }
                Fault::WrongByte => rest[0] ^= 1,
                Fault::SendsTooMuch => rest.push(0),
                Fault::Busy(times) if earlier < times => return Err(BlobError::Busy),
                Fault::Busy(_) => {}
            }
            let chunks: Vec<_> = rest
                .chunks(100)
                .map(|chunk| Ok(Bytes::copy_from_slice(chunk)))
                .collect();
            Ok(stream::iter(chunks).boxed())
        }
        .boxed()
    }
}

async fn store() -> (tempfile::TempDir, Arc<Images>) {
    let scratch = tempfile::tempdir().unwrap();
    let registry_hosts = RegistryHosts::of_system([]);
    let images = Images::open(
        &scratch.path().join("images"),
        registry_hosts,
        Box::new(|| Ok(Vec::new())),
    )
    .await
    .unwrap();
    (scratch, images)
}

fn tar(content: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    builder
        .append_data(&mut header, "a", content.as_bytes())
        .unwrap();
    builder.into_inner().unwrap()
}

/// Pulls an image from providers with these faults. Returns `pulled` or the error, and the requests.
async fn pull(faults: &[Fault]) -> (String, Vec<String>) {
    let ((_there, source), (_here, target)) = (store().await, store().await);
    let options = ImportOptions {
        reference: Some("app:1".parse().unwrap()),
        ..ImportOptions::default()
    };
    let layer = std::io::Cursor::new(tar(&"content".repeat(100)));
    let image = source
        .import(layer, options, &Progress::new())
        .await
        .unwrap();
    let manifest = source.peer_manifest(&image.id).await.unwrap();
    let manifest = PeerManifest::parse(&manifest, &image.id).unwrap();
    let providers = FaultyProviders {
        images: source.clone(),
        id: image.id,
        faults: faults.to_vec(),
        request_count: AtomicUsize::new(0),
        requests: Mutex::default(),
        dead: Mutex::default(),
    };
    let tag: Reference = "app:2".parse().unwrap();
    let names = vec![tag.with_digest(Digest::of(b"another image")), tag];
    let (progress, platform) = (Progress::new(), Platform::host());
    let sources = PeerSources {
        manifests: &vec![manifest; faults.len()],
        providers: &providers,
    };
    let pulled = target.pull_from_peers(&image.id, names, &platform, sources, &progress);
    let outcome = match pulled.await {
        Ok(pulled) => {
            assert_eq!(pulled.id, image.id);
            assert!(pulled.digests.is_empty(), "no provider has proved it");
            assert_eq!(target.resolve("app:2").unwrap().id, image.id);
            let file = target.layers(&pulled)[0].join("a");
            assert_eq!(
                std::fs::read_to_string(file).unwrap(),
                "content".repeat(100)
            );
            // The node can now serve the image itself.
            assert_eq!(
                target.peer_manifest(&image.id).await,
                source.peer_manifest(&image.id).await
            );
            "pulled".to_owned()
        }
        Err(error) => {
            assert!(target.list().is_empty());
            ErrorChain(&error).to_string()
        }
    };
    (outcome, providers.requests.into_inner())
}

#[track_caller]
fn check(faults: &[Fault], expected: &str) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    // The first provider is random.
    let mut all_requests = Vec::new();
    for _ in 0..4 {
        let (outcome, requests) = runtime.block_on(pull(faults));
        assert!(outcome.contains(expected), "{faults:?}: {outcome}");
        all_requests.extend(requests);
    }
    all_requests
}

#[test]
fn an_image_is_pulled_if_one_provider_is_good() {
    check(&[Fault::None], "pulled");
    check(&[Fault::None, Fault::None, Fault::None], "pulled");
    check(
        &[
            Fault::Gone,
            Fault::WrongByte,
            Fault::SendsTooMuch,
            Fault::None,
        ],
        "pulled",
    );
    check(&[Fault::Busy(3)], "pulled");
    check(&[Fault::Busy(4), Fault::Gone], "pulled");
}

#[test]
fn a_download_resumes_at_another_provider() {
    // The good provider must not be first. The order is random, so eventually it is not.
    let has_resumed = (0..50).any(|_| {
        let faults = [Fault::DiesAfter(300), Fault::DiesAfter(600), Fault::None];
        let requests = check(&faults, "pulled");
        requests
            .iter()
            .any(|request| request == "2 300" || request == "2 600")
    });
    assert!(has_resumed);
}

#[test]
fn a_provider_that_closes_the_connection_is_asked_for_the_rest() {
    let requests = check(&[Fault::ClosesAfter(1500)], "pulled");
    assert!(requests.contains(&"0 1500".to_owned()), "{requests:?}");
}

#[test]
fn the_last_providers_error_is_reported() {
    check(&[Fault::Gone], "config: it is gone");
    check(
        &[Fault::WrongByte, Fault::WrongByte],
        "the content does not match its digest",
    );
    check(
        &[Fault::SendsTooMuch],
        "the content exceeds the size in the manifest",
    );
    check(&[Fault::ClosesAfter(10)], "the connection was closed early");
    check(&[], "config: no node has it");
}

#[test]
fn the_manifest_of_another_image_is_refused() {
    let id = Digest::of(b"config");
    let manifest = oci_manifest(b"another", Vec::new()).to_json();
    let refused = PeerManifest::parse(&manifest, &id).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "a node sent the manifest of a different image"
    );
    assert!(PeerManifest::parse(b"{}", &id).is_err());
    assert!(PeerManifest::parse(&oci_manifest(b"config", Vec::new()).to_json(), &id).is_ok());
}
