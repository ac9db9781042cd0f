use std::sync::atomic::{AtomicUsize, Ordering};

use http::{StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;

use super::*;

type Request = http::Request<Incoming>;
type Response = http::Response<Body>;

fn not_used(_: &ImageId) -> ContainerUse {
    ContainerUse::Unused
}

/// Returns a tar archive with one file.
pub(super) fn tree(name: &str, content: &str) -> Vec<u8> {
    archive([(name, content.as_bytes())])
}

fn archive<'a>(files: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, name, content).unwrap();
    }
    builder.into_inner().unwrap()
}

pub(super) fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, content).unwrap();
    encoder.finish().unwrap()
}

struct Fixture {
    scratch: tempfile::TempDir,
    images: Arc<Images>,
    used: Used,
}

/// The result of [`UsedImages`].
type Used = Arc<Mutex<Result<Vec<UsedImage>, String>>>;

impl Fixture {
    async fn new() -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let used: Used = Arc::new(Mutex::new(Ok(Vec::new())));
        let images = Self::open(scratch.path(), &used).await;
        Self {
            scratch,
            images,
            used,
        }
    }

    async fn open(root: &Path, used: &Used) -> Arc<Images> {
        let used = used.clone();
        Images::open_with(
            &root.join("images"),
            RegistryHosts::of_system([]),
            Box::new(move || Ok(used.lock().clone()?)),
            LayerLimits::default(),
            Duration::from_millis(1),
        )
        .await
        .unwrap()
    }

    async fn reopen(&mut self) {
        self.images = Self::open(self.scratch.path(), &self.used).await;
    }

    async fn import(&self, name: &str, content: &str) -> Arc<Image> {
        let options = ImportOptions {
            reference: Some(name.parse().unwrap()),
            changes: vec!["CMD [\"/a\"]".to_owned()],
            ..ImportOptions::default()
        };
        let tar = std::io::Cursor::new(gzip(&tree("a", content)));
        self.images
            .import(tar, options, &Progress::new())
            .await
            .unwrap()
    }

    fn content(&self, image: &Image) -> String {
        std::fs::read_to_string(self.images.layers(image)[0].join("a")).unwrap()
    }

    /// Returns the number of files in a directory of the store.
    fn file_count(&self, directory: &str) -> usize {
        std::fs::read_dir(self.scratch.path().join("images").join(directory))
            .unwrap()
            .count()
    }
}

#[tokio::test]
async fn an_imported_image_survives_a_restart_and_leaves_nothing_after_its_removal() {
    let mut fixture = Fixture::new().await;
    let image = fixture.import("app:1", "hello").await;
    assert_eq!(image.config.defaults.cmd, Some(vec!["/a".to_owned()]));
    assert_eq!(image.size, 5);
    fixture
        .images
        .tag("app:1", &"other:2".parse().unwrap())
        .await
        .unwrap();
    fixture.reopen().await;
    let reopened = fixture.images.resolve("other:2").unwrap();
    assert_eq!((reopened.id, reopened.tags.len()), (image.id, 2));
    assert_eq!(fixture.content(&reopened), "hello");
    fixture
        .images
        .remove("app:1", Removal::Careful, not_used)
        .await
        .unwrap();
    assert_eq!(fixture.file_count("layers"), 1);
    let removed = fixture
        .images
        .remove("other:2", Removal::Careful, not_used)
        .await
        .unwrap();
    assert_eq!(removed.len(), 3);
    assert_eq!(
        (
            fixture.file_count("layers"),
            fixture.file_count("blobs/sha256"),
            fixture.file_count("tmp")
        ),
        (0, 0, 0)
    );
    assert_eq!(
        fixture.images.resolve("app:1").unwrap_err().to_string(),
        "No such image: app:1"
    );
}

#[tokio::test]
async fn a_metadata_update_keeps_the_pending_layers_of_another_pull() {
    let fixture = Fixture::new().await;
    let (diff_id, digest) = (Digest::of(b"layer"), Digest::of(b"blob"));
    std::fs::create_dir(fixture.images.store.layer_path(&diff_id)).unwrap();
    let blob = manifest::Descriptor {
        media_type: String::new(),
        digest,
        size: 1,
    };
    fixture.images.pending_layers().insert(
        diff_id,
        LayerRecord {
            blob,
            compressed: None,
            size: 7,
            implied: Vec::new(),
            unportable: None,
        },
    );
    fixture.import("app:1", "hello").await;
    assert!(fixture.images.has_layer(&diff_id));
}

/// A build that shared a step with another one failed with "a layer was removed".
#[tokio::test]
async fn a_new_layer_is_known_while_the_cache_takes_it() {
    let fixture = Fixture::new().await;
    let images = &fixture.images;
    for number in 0..50 {
        let directory = images.store.layer_path(&Digest::of(b"new"));
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(directory.join("file"), number.to_string()).unwrap();
        let added = images.add_layer(directory, DeferredContents::default());
        let diff_id = added.await.unwrap();
        let step = CachedStep {
            diff_ids: vec![diff_id],
            created: String::new(),
        };
        let (reader, is_cached) = (images.clone(), Arc::new(std::sync::OnceLock::new()));
        let has_ended = is_cached.clone();
        let reading = std::thread::spawn(move || {
            while has_ended.get().is_none() {
                assert_eq!(reader.layer_records(&[diff_id]).len(), 1);
            }
        });
        let steps = [(number.to_string(), step)].into();
        let cached = images.cache_steps(steps, BTreeMap::new(), Durability::WithNextUpdate);
        let cached = cached.await;
        is_cached.set(()).unwrap();
        cached.unwrap();
        reading.join().unwrap();
    }
}

#[tokio::test]
async fn saved_archives_can_be_loaded() {
    let from = Fixture::new().await;
    let (one, two) = (
        from.import("app:1", "one").await,
        from.import("ghcr.io/me/app:2", "two").await,
    );
    let file = from.scratch.path().join("saved.tar");
    let writer = tokio::fs::File::create(&file).await.unwrap();
    let names = [
        "app:1".to_owned(),
        "ghcr.io/me/app:2".to_owned(),
        one.id.to_string(),
    ];
    from.images
        .save(&names, SaveOptions::default(), writer)
        .await
        .unwrap();
    let saved = std::fs::read(&file).unwrap();

    for archive in [
        saved.clone(),
        gzip(&saved),
        without(&saved, "manifest.json"),
    ] {
        let to = Fixture::new().await;
        let loaded = to
            .images
            .load(std::io::Cursor::new(archive), &Progress::new())
            .await
            .unwrap();
        assert_eq!(
            loaded.iter().map(|l| l.image.id).collect::<Vec<_>>(),
            [one.id, two.id]
        );
        assert_eq!(to.images.resolve("ghcr.io/me/app:2").unwrap().id, two.id);
        assert_eq!(to.content(&to.images.resolve("app:1").unwrap()), "one");
        assert_eq!(to.file_count("tmp"), 0);
    }
}

#[tokio::test]
async fn an_archive_includes_all_platforms_and_attestations_of_a_name() {
    let (from, to) = (Fixture::new().await, Fixture::new().await);
    let mut images = Vec::new();
    for architecture in ["amd64", "arm64"] {
        let options = ImportOptions {
            platform: Some(Platform::new("linux", architecture, None)),
            ..ImportOptions::default()
        };
        let tar = std::io::Cursor::new(gzip(&tree("a", architecture)));
        let image = from.images.import(tar, options, &Progress::new()).await;
        let attestation = Attestation {
            predicate_type: "https://slsa.dev/provenance/v0.2",
            predicate: serde_json::json!({}),
        };
        images.push((image.unwrap(), vec![attestation]));
    }
    let name = vec!["app:1".parse().unwrap()];
    let index = from
        .images
        .add_index(images, name, &Default::default())
        .await
        .unwrap();
    // One layer already exists, but uncompressed.
    let options = ImportOptions {
        reference: Some("other:1".parse().unwrap()),
        ..ImportOptions::default()
    };
    let tar = std::io::Cursor::new(tree("a", "amd64"));
    let other = to.images.import(tar, options, &Progress::new()).await;
    other.unwrap();
    let layers = from.images.layers_to_send("app:1").await.unwrap();

    for expected in [0, 2] {
        let known = to.images.known_layers(layers.iter().copied());
        assert_eq!(known.len(), expected);
        let known = known.into_iter().collect();
        let file = from.scratch.path().join("saved.tar");
        let writer = tokio::fs::File::create(&file).await.unwrap();
        let name = ["app:1".to_owned()];
        let options = SaveOptions {
            known,
            platform: None,
            is_for_node: true,
            bases: None,
        };
        from.images.save(&name, options, writer).await.unwrap();
        let archive = std::io::Cursor::new(std::fs::read(&file).unwrap());
        let loaded = to.images.load(archive, &Progress::new()).await.unwrap();
        assert_eq!(loaded.len(), 1);
        assert_eq!(to.images.manifest_of("app:1").await.unwrap(), index);
        for architecture in ["amd64", "arm64"] {
            let platform = Platform::new("linux", architecture, None);
            let image = to.images.resolve_for("app:1", Some(&platform)).unwrap();
            assert_eq!(to.content(&image), architecture);
        }
    }
    for name in ["app:1", "other:1"] {
        let removed = to.images.remove(name, Removal::Careful, not_used).await;
        removed.unwrap();
    }
    assert_eq!(
        (to.file_count("layers"), to.file_count("blobs/sha256")),
        (0, 0)
    );
}

/// Removes a file from an archive.
fn without(archive: &[u8], name: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in tar::Archive::new(archive).entries().unwrap() {
        let mut entry = entry.unwrap();
        if entry.path().unwrap().to_str() != Some(name) {
            let mut header = entry.header().clone();
            let path = entry.path().unwrap().into_owned();
            builder.append_data(&mut header, path, &mut entry).unwrap();
        }
    }
    builder.into_inner().unwrap()
}

#[tokio::test]
async fn invalid_archives_are_refused_and_leave_no_files() {
    let fixture = Fixture::new().await;
    let load = async |bytes: Vec<u8>| {
        let loaded = fixture
            .images
            .load(std::io::Cursor::new(bytes), &Progress::new())
            .await;
        ErrorChain(&loaded.unwrap_err()).to_string()
    };
    assert!(
        load(tree("a", "x"))
            .await
            .contains("neither manifest.json nor index.json")
    );
    assert!(
        load(b"nonsense".repeat(200))
            .await
            .contains("this is not a tar archive")
    );
    let entry = r#"[{"Config":"../../etc/passwd","RepoTags":null,"Layers":[]}]"#;
    assert!(
        load(tree("manifest.json", entry))
            .await
            .contains("the file `../../etc/passwd` is missing from the archive")
    );
    assert_eq!(
        (
            fixture.file_count("tmp"),
            fixture.file_count("blobs/sha256")
        ),
        (0, 0)
    );
}

#[tokio::test]
async fn a_corrupt_layer_is_reported_by_the_id_in_its_image() {
    let fixture = Fixture::new().await;
    fixture.import("app:1", "hello").await;
    let mut files = saved(&fixture, &["app:1"]).await;
    let load = async |files: &BTreeMap<String, Vec<u8>>| {
        let files = files.iter();
        let bytes = archive(files.map(|(name, content)| (name.as_str(), content.as_slice())));
        let other = Fixture::new().await;
        let bytes = std::io::Cursor::new(bytes);
        let loaded = other.images.load(bytes, &Progress::new()).await;
        ErrorChain(&loaded.unwrap_err()).to_string()
    };
    let mut list: serde_json::Value = serde_json::from_slice(&files["manifest.json"]).unwrap();
    let layer = list[0]["Layers"][0].as_str().unwrap().to_owned();
    *files.get_mut(&layer).unwrap().last_mut().unwrap() ^= 1;
    let error = load(&files).await;
    let expected = format!("digest mismatch: the archive's file `{layer}` has sha256:");
    assert!(error.contains(&expected), "{error}");

    // Old archives have other names.
    let mut content = tree("a", "hello");
    let digest = Digest::of(&content);
    content[512] ^= 1;
    list[0]["Layers"][0] = "old/layer.tar".into();
    files.remove("index.json");
    files.insert("manifest.json".to_owned(), list.to_string().into_bytes());
    files.insert("old/layer.tar".to_owned(), content);
    let error = load(&files).await;
    let expected = format!("digest mismatch: the content of layer {digest} has sha256:");
    assert!(error.contains(&expected), "{error}");
    assert!(error.ends_with(&format!("expected {digest}")), "{error}");
}

#[tokio::test]
async fn a_layer_with_a_wrong_size_in_its_manifest_is_refused() {
    let fixture = Fixture::new().await;
    fixture.import("app:1", "hello").await;
    let mut files = saved(&fixture, &["app:1"]).await;
    let path = |digest: &str| digest.replace("sha256:", "blobs/sha256/");
    let mut index: serde_json::Value = serde_json::from_slice(&files["index.json"]).unwrap();
    let manifest = &files[&path(index["manifests"][0]["digest"].as_str().unwrap())];
    let mut manifest: serde_json::Value = serde_json::from_slice(manifest).unwrap();
    manifest["layers"][0]["size"] = 100.into();
    let manifest = manifest.to_string().into_bytes();
    let digest = Digest::of(&manifest).to_string();
    files.insert(path(&digest), manifest);
    index["manifests"][0]["digest"] = digest.into();
    files.insert("index.json".to_owned(), index.to_string().into_bytes());
    files.remove("manifest.json");

    let files = files.iter();
    let bytes = archive(files.map(|(name, content)| (name.as_str(), content.as_slice())));
    let (other, progress) = (Fixture::new().await, Progress::new());
    let loaded = other.images.load(std::io::Cursor::new(bytes), &progress);
    let error = ErrorChain(&loaded.await.unwrap_err()).to_string();
    assert!(error.ends_with("but its manifest says 100"), "{error}");
}

/// Saves images, and returns the files of the archive.
async fn saved(fixture: &Fixture, names: &[&str]) -> BTreeMap<String, Vec<u8>> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let (writer, mut reader) = tokio::io::duplex(1 << 16);
    let mut archive = Vec::new();
    let read = tokio::io::AsyncReadExt::read_to_end(&mut reader, &mut archive);
    let (saved, read) = tokio::join!(
        fixture.images.save(&names, SaveOptions::default(), writer),
        read
    );
    saved.unwrap();
    read.unwrap();
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(archive.as_slice()).entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = entry.path().unwrap().display().to_string();
        let mut content = Vec::new();
        std::io::Read::read_to_end(&mut entry, &mut content).unwrap();
        files.insert(name, content);
    }
    files
}

/// Other tools go by the bytes or by the media type, and some do not know zstd.
#[tokio::test]
async fn saved_layers_match_their_media_type_and_are_never_zstd() {
    let fixture = Fixture::new().await;
    let plain = tree("a", "hello");
    let zstd = ruzstd::encoding::compress_to_vec(
        plain.as_slice(),
        ruzstd::encoding::CompressionLevel::Fastest,
    );
    for (content, suffix, bytes) in [
        (plain.clone(), "", &plain),
        (gzip(&plain), "+gzip", &gzip(&plain)),
        (zstd, "", &plain),
    ] {
        let options = ImportOptions {
            reference: Some("app:1".parse().unwrap()),
            ..ImportOptions::default()
        };
        let tar = std::io::Cursor::new(content);
        let progress = Progress::new();
        let imported = fixture.images.import(tar, options, &progress).await;
        imported.unwrap();
        let files = saved(&fixture, &["app:1"]).await;
        let json =
            |name: &str| -> serde_json::Value { serde_json::from_slice(&files[name]).unwrap() };
        let blob = |digest: &serde_json::Value| {
            digest.as_str().unwrap().replace("sha256:", "blobs/sha256/")
        };
        let manifest = json(&blob(&json("index.json")["manifests"][0]["digest"]));
        let layer = &manifest["layers"][0];
        let expected = format!("application/vnd.oci.image.layer.v1.tar{suffix}");
        assert_eq!(layer["mediaType"], expected.as_str());
        assert_eq!(&files[&blob(&layer["digest"])], bytes, "{suffix}");
        assert_eq!(layer["size"], bytes.len());
        assert_eq!(
            json("manifest.json")[0]["Layers"][0],
            blob(&layer["digest"]).as_str()
        );
        fixture
            .images
            .remove("app:1", Removal::Careful, not_used)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn missing_or_damaged_metadata_is_restored_from_its_copy() {
    let mut fixture = Fixture::new().await;
    let image = fixture.import("app:1", "hello").await;
    let path = fixture.scratch.path().join("images/images.json");
    let whole = std::fs::read(&path).unwrap();
    for left in [&whole[..whole.len() - 10], b"", b"{}", b"[]"] {
        std::fs::write(&path, left).unwrap();
        fixture.reopen().await;
        assert_eq!(fixture.images.resolve("app:1").unwrap(), image);
    }
    std::fs::remove_file(&path).unwrap();
    fixture.reopen().await;
    assert_eq!(
        fixture.content(&fixture.images.resolve("app:1").unwrap()),
        "hello"
    );
    assert_eq!(std::fs::read(&path).unwrap(), whole);
}

#[tokio::test]
async fn metadata_without_a_copy_is_rebuilt_with_the_names_of_containers() {
    let mut fixture = Fixture::new().await;
    let (old, new) = (
        fixture.import("app:1", "old").await,
        fixture.import("other:1", "new").await,
    );
    *fixture.used.lock() = Ok(vec![UsedImage {
        id: new.id.to_string(),
        name: "app:1".to_owned(),
        layers: Vec::new(),
    }]);
    for file in ["images.json", "images.json.copy"] {
        std::fs::write(fixture.scratch.path().join("images").join(file), "{").unwrap();
    }
    fixture.reopen().await;
    let rebuilt = fixture.images.resolve("app:1").unwrap();
    assert_eq!((rebuilt.id, rebuilt.size), (new.id, new.size));
    assert_eq!(fixture.content(&rebuilt), "new");
    assert!(fixture.images.resolve("other:1").is_err());
    let untagged = fixture.images.resolve(&old.id.to_string()).unwrap();
    assert_eq!(fixture.content(&untagged), "old");
    // The rebuilt metadata was written, and the images can be saved.
    fixture.reopen().await;
    let names = saved(&fixture, &[&old.id.to_string(), "app:1"]).await;
    assert!(names.contains_key("manifest.json"));
}

#[tokio::test]
async fn layers_that_a_container_may_use_are_not_collected() {
    let mut fixture = Fixture::new().await;
    let image = fixture.import("app:1", "hello").await;
    let layers = fixture.images.layers(&image);
    // The images of the containers cannot be listed.
    *fixture.used.lock() = Err("a record is damaged".to_owned());
    let removed = fixture.images.remove("app:1", Removal::Forced, not_used);
    removed.await.unwrap();
    fixture.reopen().await;
    assert!(layers[0].exists());
    *fixture.used.lock() = Ok(vec![UsedImage {
        id: image.id.to_string(),
        name: "app:1".to_owned(),
        layers: layers.clone(),
    }]);
    fixture.reopen().await;
    assert!(layers[0].exists());
    *fixture.used.lock() = Ok(Vec::new());
    fixture.reopen().await;
    assert!(!layers[0].exists());
}

#[tokio::test]
async fn a_missing_layer_is_unpacked_again() {
    let mut fixture = Fixture::new().await;
    let image = fixture.import("app:1", "hello").await;
    std::fs::remove_dir_all(&fixture.images.layers(&image)[0]).unwrap();
    fixture.reopen().await;
    assert_eq!(
        fixture.content(&fixture.images.resolve("app:1").unwrap()),
        "hello"
    );
}

#[tokio::test]
async fn files_of_an_interrupted_process_are_collected() {
    let mut fixture = Fixture::new().await;
    let image = fixture.import("app:1", "hello").await;
    let root = fixture.scratch.path().join("images");
    for left in ["tmp/half/a", "layers/unfinishedunfinishedunfini/a"] {
        std::fs::create_dir_all(root.join(left)).unwrap();
    }
    std::fs::write(root.join("blobs/sha256/half"), "x").unwrap();
    fixture.reopen().await;
    assert_eq!(
        (
            fixture.file_count("tmp"),
            fixture.file_count("layers"),
            fixture.file_count("blobs/sha256")
        ),
        (0, 1, 3)
    );
    // An image is removed if one of its layers cannot be restored.
    std::fs::remove_dir_all(&fixture.images.layers(&image)[0]).unwrap();
    for blob in std::fs::read_dir(root.join("blobs/sha256")).unwrap() {
        let path = blob.unwrap().path();
        if std::fs::read(&path).unwrap().starts_with(&[0x1f, 0x8b]) {
            std::fs::remove_file(path).unwrap();
        }
    }
    fixture.reopen().await;
    assert!(fixture.images.resolve("app:1").is_err());
}

/// A fault of the registry.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    WrongContent,
    Shorter,
    Longer,
    /// Closes the connection during the first response, and serves the rest by range.
    CutOnce,
    BusyOnce,
    AlwaysBusy,
    Unauthorized,
    TokenLoop,
    NotFound,
    RedirectLoop,
    RealmElsewhere,
    BadToken,
}

struct Served {
    manifest: Vec<u8>,
    config: Vec<u8>,
    layer: Vec<u8>,
    fault: Fault,
    layer_requests: AtomicUsize,
    requests: AtomicUsize,
}

/// A registry on loopback with one image, `app:1`.
async fn serve(fault: Fault) -> (String, Arc<Served>) {
    let uncompressed = tree("a", "from the registry");
    let layer = gzip(&uncompressed);
    let config = serde_json::json!({ "os": "linux", "architecture": "amd64",
        "rootfs": { "type": "layers", "diff_ids": [Digest::of(&uncompressed)] } });
    let config = config.to_string().into_bytes();
    let describe = |kind: &str, content: &[u8]| manifest::Descriptor {
        media_type: kind.to_owned(),
        digest: Digest::of(content),
        size: content.len() as u64,
    };
    let manifest = manifest::Manifest {
        config: describe(manifest::OCI_CONFIG, &config),
        layers: vec![describe(manifest::OCI_LAYER, &layer)],
    };
    let served = Arc::new(Served {
        manifest: manifest.to_json(),
        config,
        layer,
        fault,
        layer_requests: AtomicUsize::new(0),
        requests: AtomicUsize::new(0),
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let state = served.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let state = state.clone();
            let service = service_fn(move |request| {
                let response = state.answer(&request, address.port());
                async { Ok::<_, std::convert::Infallible>(response) }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    });
    (format!("{address}/app:1"), served)
}

impl Served {
    fn answer(&self, request: &Request, port: u16) -> Response {
        let path = request.uri().path().to_owned();
        let count = self.requests.fetch_add(1, Ordering::SeqCst);
        let plain = |status: StatusCode| {
            http::Response::builder()
                .status(status)
                .body(Body::empty())
                .unwrap()
        };
        let challenge = |realm: &str| {
            let value = format!("Bearer realm=\"{realm}\",service=\"x\"");
            let response = http::Response::builder()
                .status(401)
                .header(header::WWW_AUTHENTICATE, value);
            response.body(Body::empty()).unwrap()
        };
        match (path.as_str(), self.fault) {
            ("/token", Fault::BadToken) => {
                return Response::new(Body::from("{\"token\":\"a\\nb\"}"));
            }
            ("/token", _) => return Response::new(Body::from("{\"token\":\"t\"}")),
            (_, Fault::TokenLoop | Fault::BadToken) => {
                return challenge(&format!("http://127.0.0.1:{port}/token"));
            }
            (_, Fault::RealmElsewhere) => return challenge("http://evil.example.org/token"),
            (_, Fault::Unauthorized) => return plain(StatusCode::FORBIDDEN),
            (_, Fault::NotFound) => return plain(StatusCode::NOT_FOUND),
            (_, Fault::AlwaysBusy) => return plain(StatusCode::SERVICE_UNAVAILABLE),
            (_, Fault::BusyOnce) if count == 0 => return plain(StatusCode::TOO_MANY_REQUESTS),
            (_, Fault::RedirectLoop) => {
                return http::Response::builder()
                    .status(307)
                    .header(header::LOCATION, path)
                    .body(Body::empty())
                    .unwrap();
            }
            _ => {}
        }
        let layer = Digest::of(&self.layer);
        match path.as_str() {
            "/v2/app/manifests/1" => {
                let response =
                    http::Response::builder().header(header::CONTENT_TYPE, manifest::OCI_MANIFEST);
                response.body(Body::from(self.manifest.clone())).unwrap()
            }
            path if path == format!("/v2/app/blobs/{}", Digest::of(&self.config)) => {
                Response::new(Body::from(self.config.clone()))
            }
            path if path == format!("/v2/app/blobs/{layer}") => self.layer(request),
            _ => plain(StatusCode::NOT_FOUND),
        }
    }

    fn layer(&self, request: &Request) -> Response {
        let count = self.layer_requests.fetch_add(1, Ordering::SeqCst);
        let mut content = self.layer.clone();
        match self.fault {
            Fault::WrongContent => content[20] ^= 1,
            Fault::Shorter => content.truncate(content.len() - 1),
            Fault::Longer => content.push(0),
            Fault::CutOnce if count == 0 => {
                let half = content[..40].to_vec();
                // The pause lets the first half go out before the connection breaks.
                let cut = futures::stream::once(async {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    Err(std::io::Error::other("cut"))
                });
                let first = futures::stream::iter([Ok(half)]);
                return Response::new(Body::from_stream(futures::StreamExt::chain(first, cut)));
            }
            Fault::CutOnce => {
                let range = request.headers()[header::RANGE].to_str().unwrap();
                assert_eq!(range, "bytes=40-");
                let response = http::Response::builder().status(206).header(
                    header::CONTENT_RANGE,
                    format!("bytes 40-{}/{}", content.len() - 1, content.len()),
                );
                return response.body(Body::from(content[40..].to_vec())).unwrap();
            }
            _ => {}
        }
        Response::new(Body::from(content))
    }
}

async fn pull(
    fixture: &Fixture,
    name: &str,
    credentials: Credentials,
) -> Result<Arc<Image>, ImageError> {
    let options = PullOptions {
        platform: None,
        expected: None,
        credentials,
    };
    fixture
        .images
        .pull(&name.parse().unwrap(), options, &Progress::new())
        .await
}

#[track_caller]
fn check(fault: Fault, expected: &str) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let fixture = Fixture::new().await;
        let (name, served) = serve(fault).await;
        let outcome = pull(&fixture, &name, Credentials::Anonymous).await;
        let text = match outcome {
            Ok(image) => fixture.content(&image),
            Err(error) => {
                assert_eq!(
                    (fixture.file_count("tmp"), fixture.file_count("layers")),
                    (0, 0)
                );
                ErrorChain(&error).to_string()
            }
        };
        let registry = name.strip_suffix("/app:1").unwrap();
        let shown = text
            .replace(registry, "REG")
            .replace(&Digest::of(&served.layer).to_string(), "LAYER");
        assert!(shown.starts_with(expected), "{shown}");
        assert!(served.requests.load(Ordering::SeqCst) <= 12);
    });
}

#[test]
fn pulls_survive_transient_faults_of_a_registry_and_name_the_others() {
    check(Fault::None, "from the registry");
    check(Fault::CutOnce, "from the registry");
    check(Fault::BusyOnce, "from the registry");
    check(
        Fault::WrongContent,
        "digest mismatch: blob LAYER has sha256:",
    );
    check(Fault::Shorter, "blob LAYER should have ");
    check(Fault::Longer, "blob LAYER should have ");
    check(
        Fault::AlwaysBusy,
        "registry REG answered 503: no reason given",
    );
    check(
        Fault::Unauthorized,
        "pull access denied for REG/app, repository does not exist or may require 'docker login'",
    );
    check(
        Fault::TokenLoop,
        "pull access denied for REG/app, repository does not exist or may require 'docker login'",
    );
    check(
        Fault::NotFound,
        "manifest for REG/app:1 not found: image `REG/app:1` is not in registry REG",
    );
    check(
        Fault::RedirectLoop,
        "registry REG redirected more than 5 times",
    );
    check(
        Fault::BadToken,
        "the token server of registry REG sent an invalid response",
    );
}

#[tokio::test]
async fn a_registry_without_tls_cannot_redirect_passwords_to_another_domain() {
    let fixture = Fixture::new().await;
    let (name, _) = serve(Fault::RealmElsewhere).await;
    let secret = Credentials::Password {
        username: "me".into(),
        password: "hunter2".into(),
    };
    let error = pull(&fixture, &name, secret).await.unwrap_err().to_string();
    assert!(
        error.contains("which is not allowed: it belongs to another domain"),
        "{error}"
    );
}

#[tokio::test]
async fn an_unreachable_registry_fails_without_retries() {
    let fixture = Fixture::new().await;
    let error = pull(&fixture, "127.0.0.1:1/app", Credentials::Anonymous)
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "registry 127.0.0.1:1 refused the connection"
    );
    assert_eq!(error.kind(), ErrorKind::Registry);
}

#[tokio::test]
async fn concurrent_pulls_of_one_image_share_the_download() {
    let fixture = Fixture::new().await;
    let (name, served) = serve(Fault::None).await;
    let pulls = (0..8).map(|_| pull(&fixture, &name, Credentials::Anonymous));
    for image in futures::future::join_all(pulls).await {
        assert_eq!(fixture.content(&image.unwrap()), "from the registry");
    }
    assert_eq!(served.layer_requests.load(Ordering::SeqCst), 1);
    assert_eq!(served.requests.load(Ordering::SeqCst), 3);
    // A second pull fetches the manifest only.
    let progress = Progress::new();
    let mut reader = progress.reader();
    fixture
        .images
        .pull(&name.parse().unwrap(), PullOptions::default(), &progress)
        .await
        .unwrap();
    drop(progress);
    let mut lines = Vec::new();
    while let Some(events) = reader.next().await {
        lines.extend(events.iter().map(|event| format!("{event:?}")));
    }
    assert!(
        lines
            .last()
            .unwrap()
            .contains("Status: Image is up to date for"),
        "{lines:?}"
    );
    assert_eq!(served.layer_requests.load(Ordering::SeqCst), 1);
}

/// Some tools write layers with an entry `tmp/file` and none for `tmp/`.
#[tokio::test]
async fn a_directory_without_an_entry_inherits_its_owner_and_mode() {
    use std::os::unix::fs::MetadataExt as _;

    let layer = |entries: &[(&str, u32)]| {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, mode) in entries {
            let mut header = tar::Header::new_gnu();
            let kind = if name.ends_with('/') {
                tar::EntryType::Directory
            } else {
                tar::EntryType::Regular
            };
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_mode(*mode);
            header.set_uid(33);
            header.set_gid(34);
            builder.append_data(&mut header, name, &b""[..]).unwrap();
        }
        builder.into_inner().unwrap()
    };
    let layers = [
        layer(&[("tmp/", 0o1777), ("home/app/", 0o2750)]),
        layer(&[("tmp/file", 0o600), ("home/app/new/file", 0o600)]),
        layer(&[("home/app/other", 0o600), ("new/file", 0o600)]),
    ];
    let config = serde_json::json!({ "os": "linux", "architecture": "amd64",
        "rootfs": { "type": "layers", "diff_ids": layers.each_ref().map(|layer| Digest::of(layer)) } });
    let manifest = serde_json::json!([{ "Config": "config", "RepoTags": ["app:1"], "Layers": ["0", "1", "2"] }]);
    let mut archive = tar::Builder::new(Vec::new());
    let (config, manifest) = (config.to_string(), manifest.to_string());
    for (name, content) in [
        ("config", config.as_bytes()),
        ("manifest.json", manifest.as_bytes()),
        ("0", &gzip(&layers[0])),
        ("1", &gzip(&layers[1])),
        ("2", &gzip(&layers[2])),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content).unwrap();
    }
    let archive = std::io::Cursor::new(archive.into_inner().unwrap());
    let mut fixture = Fixture::new().await;
    let loaded = fixture
        .images
        .load(archive, &Progress::new())
        .await
        .unwrap();
    let paths = fixture.images.layers(&loaded[0].image);
    let check = |layer: &Path, name: &str, expected: (u32, u32, u32)| {
        let metadata = std::fs::metadata(layer.join(name)).unwrap();
        let actual = (metadata.mode() & 0o7777, metadata.uid(), metadata.gid());
        assert_eq!(actual, expected, "{name}");
    };
    let check_all = || {
        check(&paths[1], "tmp", (0o1777, 33, 34));
        check(&paths[1], "home/app", (0o2750, 33, 34));
        check(&paths[1], "home/app/new", (0o755, 0, 0));
        check(&paths[0], "home/app", (0o2750, 33, 34));
        check(&paths[0], "new", (0o755, 0, 0));
    };
    check_all();
    // Also when the layers are unpacked again.
    for path in &paths {
        std::fs::remove_dir_all(path).unwrap();
    }
    fixture.reopen().await;
    check_all();
}
