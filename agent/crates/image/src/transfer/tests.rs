//! Compares deltas, splits and deduplicated layers with the archives that they stand for.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::layer::LayerLimits;
use crate::{
    BlobError, ComparedLayers, ContainerUse, DeltaRequest, ImageProviders, ImportOptions,
    PeerManifest, PeerSources, Platform, Progress, RegistryHosts, Removal, SaveOptions,
};

type Files = Vec<(String, Vec<u8>)>;

fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut block = vec![0; bytes];
    StdRng::seed_from_u64(seed).fill_bytes(&mut block);
    block
}

/// Returns 7 MB that cannot be compressed: one file that spans frames, and many small ones.
fn files() -> Files {
    let small = (1..300).map(|number| (format!("lib/{number}.pyc"), noise(number, 6500)));
    small
        .chain([("z/app-1.2.jar".to_owned(), noise(0, 5_000_000))])
        .collect()
}

fn tar(files: &Files, modified: u64) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(if name == "lib/9.pyc" { 0o4755 } else { 0o444 });
        header.set_mtime(modified);
        builder
            .append_data(&mut header, name, content.as_slice())
            .unwrap();
    }
    builder.into_inner().unwrap()
}

async fn open(root: &Path) -> Arc<Images> {
    Images::open(
        root,
        RegistryHosts::of_system([]),
        Box::new(|| Ok(Vec::new())),
    )
    .await
    .unwrap()
}

async fn import(images: &Images, tar: &[u8]) -> Arc<Image> {
    images
        .import(
            io::Cursor::new(tar.to_vec()),
            ImportOptions::default(),
            &Progress::new(),
        )
        .await
        .unwrap()
}

async fn remove(images: &Images, image: &Image) {
    images
        .remove(&image.id.to_string(), Removal::Forced, |_| {
            ContainerUse::Unused
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn an_image_is_collected_only_if_all_of_its_names_are_retired() {
    let root = tempfile::tempdir().unwrap();
    let images = open(root.path()).await;
    let id = import(&images, &tar(&files(), 0)).await.id;
    let names = ["app:1", "app"].map(|name| name.parse::<crate::Reference>().unwrap());
    for name in ["app:1", "app:latest"] {
        images
            .tag(&id.to_string(), &name.parse().unwrap())
            .await
            .unwrap();
    }
    for retired in 0..=names.len() {
        images.collect(id, &names[..retired]).await.unwrap();
        assert_eq!(images.contains(&id), retired < names.len());
    }
}

async fn archive_of(images: &Images, image: &Image) -> Vec<u8> {
    fs::read(
        images
            .blob_path(&image.id, &image.config.diff_ids[0])
            .await
            .unwrap(),
    )
    .unwrap()
}

/// A provider whose first response is tampered with.
struct Source {
    images: Arc<Images>,
    id: ImageId,
    tamper: fn(&mut Vec<u8>),
    /// Each request for a delta, with the bytes sent.
    sent: Mutex<Vec<(DeltaRequest, usize)>>,
}

impl ImageProviders for Source {
    fn open_blob(
        &self,
        _: usize,
        blob: Digest,
        _: u64,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>> {
        assert_eq!(blob, self.id, "only the config needs its blob");
        let config = Bytes::from(self.images.store.read(&blob).unwrap());
        async { Ok(futures::stream::iter([Ok(config)]).boxed()) }.boxed()
    }

    fn open_delta(
        &self,
        _: usize,
        request: DeltaRequest,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>> {
        async move {
            let upload = self
                .images
                .open_delta(&self.id, request.layer, &request.bases)
                .await
                .unwrap()
                .unwrap();
            let mut delta = upload
                .into_stream(request.offset)
                .try_collect::<Vec<_>>()
                .await
                .unwrap()
                .concat();
            if self.sent.lock().is_empty() {
                (self.tamper)(&mut delta);
            }
            self.sent.lock().push((request, delta.len()));
            Ok(futures::stream::iter([Ok(delta.into())]).boxed())
        }
        .boxed()
    }
}

/// Pulls `new` to a node that has `old`.
async fn pull(old: &[u8], new: &[u8], tamper: fn(&mut Vec<u8>)) -> Vec<(DeltaRequest, usize)> {
    let scratch = tempfile::tempdir().unwrap();
    let (from, to) = (
        open(&scratch.path().join("from")).await,
        open(&scratch.path().join("to")).await,
    );
    import(&from, old).await;
    import(&to, old).await;
    let id = import(&from, new).await.id;
    let manifests = &[PeerManifest::parse(&from.peer_manifest(&id).await.unwrap(), &id).unwrap()];
    let source = Source {
        images: from,
        id,
        tamper,
        sent: Mutex::default(),
    };
    let sources = PeerSources {
        manifests,
        providers: &source,
    };
    let image = to
        .pull_from_peers(
            &id,
            Vec::new(),
            &Platform::host(),
            sources,
            &Progress::new(),
        )
        .await
        .unwrap();
    assert!(to.disk_usage().blobs < 10_000);
    assert!(archive_of(&to, &image).await == new);
    source.sent.into_inner()
}

#[tokio::test]
async fn a_delta_costs_little_more_than_the_change() {
    let edits: [fn(&mut Files); 6] = [
        |files| files[299].1[3_000_000] ^= 1,
        |files| files.iter_mut().for_each(|file| file.1[8] ^= 1),
        |files| files[299].1 = [&vec![7; 3_000_000][..], &files[299].1].concat(),
        |files| files[299] = ("z/app-1.3.jar".to_owned(), files[299].1[77..].to_vec()),
        |files| {
            files
                .iter_mut()
                .for_each(|file| file.0.insert_str(0, "moved/"))
        },
        |files| files.reverse(),
    ];
    let old = files();
    for (number, edit) in edits.into_iter().enumerate() {
        let mut new = old.clone();
        edit(&mut new);
        let sent = pull(&tar(&old, 1), &tar(&new, 2), |_| {}).await;
        assert!(
            matches!(sent[..], [(_, ..40_000)]),
            "edit {number}: {sent:?}"
        );
    }
}

#[tokio::test]
async fn a_broken_transfer_resumes_and_a_wrong_delta_gives_way_to_the_whole_layer() {
    let mut files = files();
    let old = tar(&files, 1);
    files.push(("zz".to_owned(), noise(999, 50_000)));
    let new = tar(&files, 1);

    let sent = pull(&old, &new, |delta| delta.truncate(delta.len() - 1)).await;
    assert_eq!((sent[1].0.offset, sent[1].0.bases.len()), (6 << 20, 1));

    let sent = pull(&old, &new, |delta| delta[25_000] ^= 1).await;
    assert_eq!((sent[1].0.offset, sent[1].0.bases.len()), (0, 0));
}

#[tokio::test]
async fn no_damaged_byte_of_a_delta_yields_another_layer() {
    let scratch = tempfile::tempdir().unwrap();
    let images = open(scratch.path()).await;
    let files = vec![("a".to_owned(), noise(1, 3000))];
    let (old, new) = (
        import(&images, &tar(&files, 1)).await,
        import(&images, &tar(&files, 2)).await,
    );
    let layer = new.config.diff_ids[0];
    let upload = images
        .open_delta(&new.id, layer, &old.config.diff_ids)
        .await
        .unwrap()
        .unwrap();
    let delta = upload
        .into_stream(0)
        .try_collect::<Vec<_>>()
        .await
        .unwrap()
        .concat();
    let unpack = |delta: &[u8], may_use| {
        images
            .store
            .unpack_delta(delta, &layer, |_| may_use, LayerLimits::default())
    };
    assert!(unpack(&delta, true).is_ok() && unpack(&delta, false).is_err());
    for index in 0..delta.len() {
        let mut damaged = delta.clone();
        damaged[index] ^= 0x81;
        // A few bits of a zstd frame have no meaning.
        let _ = unpack(&damaged, true);
        assert!(unpack(&delta[..index], true).is_err());
    }
    let count = |name: &str| fs::read_dir(scratch.path().join(name)).unwrap().count();
    assert_eq!((count("layers"), count("tmp")), (2, 0));
}

#[tokio::test]
async fn an_archive_for_another_node_has_deltas_and_needs_their_bases() {
    let scratch = tempfile::tempdir().unwrap();
    let (from, to) = (
        open(&scratch.path().join("from")).await,
        open(&scratch.path().join("to")).await,
    );
    let [old, new] = [1, 2].map(|time| tar(&files(), time));
    let bases = Some(import(&from, &old).await.config.diff_ids.clone());
    let (image, path) = (import(&from, &new).await, scratch.path().join("archive"));
    let options = SaveOptions {
        bases,
        ..SaveOptions::default()
    };
    from.save(
        &[image.id.to_string()],
        options,
        tokio::fs::File::create(&path).await.unwrap(),
    )
    .await
    .unwrap();
    let archive = io::Cursor::new(fs::read(path).unwrap());
    assert!(archive.get_ref().len() < 50_000);

    assert!(to.load(archive.clone(), &Progress::new()).await.is_err() && to.list().is_empty());
    import(&to, &old).await;
    to.load(archive, &Progress::new()).await.unwrap();
    assert!(archive_of(&to, &image).await == new);
}

#[tokio::test]
async fn unusual_archives_are_reproduced_exactly() {
    let scratch = tempfile::tempdir().unwrap();
    let images = open(scratch.path()).await;
    let long = "n".repeat(200);
    for names in [
        ["a", "a"],
        ["a/b", "a"],
        [".wh.a", "b"],
        ["a", ".wh.a"],
        [".wh.a", "a"],
        ["./a", &long],
    ] {
        let files = (1..)
            .zip(names)
            .map(|(seed, name)| (name.to_owned(), noise(seed, 700)))
            .collect();
        let archive = [&tar(&files, 1)[..], b"after the end"].concat();
        let image = import(&images, &archive).await;
        images.gc().await;
        assert!(archive_of(&images, &image).await == archive, "{names:?}");
    }
}

#[tokio::test]
async fn unused_versions_share_their_files_and_come_back_unchanged() {
    let scratch = tempfile::tempdir().unwrap();
    let (images, mut files, mut versions) = (open(scratch.path()).await, files(), Vec::new());
    let deduplicate = |active: &[ImageId]| {
        images.deduplicate(
            &active.iter().copied().collect(),
            &mut ComparedLayers::default(),
        )
    };
    for number in 0..3 {
        files[number].1[0] ^= 1;
        let archive = tar(&files, number as u64 + 1);
        let image = import(&images, &archive).await;
        let (paths, guard) = images.open_layers(&image.config.diff_ids).await.unwrap();
        let packed = crate::layer::pack::pack(&paths[0], Vec::new()).unwrap().0;
        versions.push((image, archive, packed));
        let ids = Vec::from_iter(versions.iter().map(|it| it.0.id));
        let count = || {
            versions
                .iter()
                .filter(|it| images.store.is_deduplicated(&it.0.config.diff_ids[0]))
                .count()
        };
        deduplicate(&[]);
        drop(guard);
        deduplicate(&ids);
        assert_eq!(
            count(),
            number.saturating_sub(1),
            "layers in use stay complete"
        );
        deduplicate(&[]);
        assert_eq!(count(), number);
    }
    let (first, archive, packed) = &versions[0];
    let jar = || {
        images
            .store
            .layer_directory(&first.config.diff_ids[0])
            .join("z/app-1.2.jar")
            .metadata()
            .unwrap()
    };
    assert_eq!(jar().blocks(), 0);

    remove(&images, &versions[2].0).await;
    remove(&images, &versions[1].0).await;
    let reopened = open(scratch.path()).await;
    assert!(archive_of(&reopened, first).await == *archive);
    let (paths, _guard) = reopened.open_layers(&first.config.diff_ids).await.unwrap();
    assert!(crate::layer::pack::pack(&paths[0], Vec::new()).unwrap().0 == *packed);
    assert_eq!(jar().nlink(), 1);

    remove(&reopened, first).await;
    for name in ["layers", "splits", "blobs/sha256"] {
        assert_eq!(
            fs::read_dir(scratch.path().join(name)).unwrap().count(),
            0,
            "{name}"
        );
    }
}
