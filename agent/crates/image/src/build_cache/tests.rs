use std::path::Path;

use super::super::LayerLimits;
use super::super::RegistryHosts;
use super::*;
use crate::CachedStep;

async fn images(root: &Path) -> std::sync::Arc<Images> {
    let hosts = RegistryHosts::of_system([]);
    let (used, pause) = (Box::new(|| Ok(Vec::new())), std::time::Duration::ZERO);
    let opened = Images::open_with(root, hosts, used, LayerLimits::default(), pause);
    opened.await.unwrap()
}

/// Creates a layer with one file and returns the step that produced it.
async fn step(images: &Images, root: &Path, name: &str, below: &[Digest]) -> CachedStep {
    let files = root.join(name);
    std::fs::create_dir(&files).unwrap();
    std::fs::write(files.join(name), name).unwrap();
    let own = images.add_layer(files, Default::default()).await.unwrap();
    CachedStep {
        diff_ids: below.iter().copied().chain([own]).collect(),
        created: "2026-01-02T03:04:05Z".into(),
    }
}

#[tokio::test]
async fn a_directory_brings_steps_to_another_node_and_does_not_grow() {
    let scratch = tempfile::tempdir().unwrap();
    let (first, second) = (scratch.path().join("1"), scratch.path().join("2"));
    let place = |name: &str| CachePlace::Directory {
        path: scratch.path().join("cache/new"),
        name: name.to_owned(),
    };
    let from = images(&first).await;
    let one = step(&from, scratch.path(), "one", &[]).await;
    let two = step(&from, scratch.path(), "two", &one.diff_ids).await;
    let steps = CachedSteps::from([("1".to_owned(), one.clone()), ("2".to_owned(), two.clone())]);
    for form in [CacheForm::Index, CacheForm::Manifest] {
        from.export_cache(&place("latest"), form, &steps, &[])
            .await
            .unwrap();
    }
    let blobs = || {
        std::fs::read_dir(scratch.path().join("cache/new/blobs/sha256"))
            .unwrap()
            .count()
    };
    assert_eq!(blobs(), 4, "two layers, the config and one manifest");

    let to = images(&second).await;
    let cache = to.import_cache(&place("latest")).await.unwrap();
    assert_eq!(cache.steps, steps);
    assert!(
        !to.has_layer(&one.diff_ids[0]),
        "layers are not fetched in advance"
    );
    for layer in &two.diff_ids {
        to.fetch_layer(&cache, layer).await.unwrap();
    }
    let files = to.layer_paths(&two.diff_ids);
    assert_eq!(
        std::fs::read_to_string(files[0].join("two")).unwrap(),
        "two"
    );

    // A part that was never fetched is copied from the cache that has it.
    let third = images(&scratch.path().join("3")).await;
    let cache = third.import_cache(&place("latest")).await.unwrap();
    let only_one = CachedSteps::from([("1".to_owned(), one)]);
    third
        .export_cache(&place("latest"), CacheForm::Manifest, &only_one, &[cache])
        .await
        .unwrap();
    assert_eq!(blobs(), 3);
}

#[tokio::test]
async fn a_corrupt_cache_is_an_error_and_imports_nothing() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("cache");
    let place = CachePlace::Directory {
        path: path.clone(),
        name: "latest".into(),
    };
    let images = images(&scratch.path().join("store")).await;
    let missing = images.import_cache(&place).await.err().unwrap();
    assert!(
        missing.to_string().ends_with("has no cache latest"),
        "{missing}"
    );
    let one = step(&images, scratch.path(), "one", &[]).await;
    let steps = CachedSteps::from([("1".to_owned(), one.clone())]);
    images
        .export_cache(&place, CacheForm::Manifest, &steps, &[])
        .await
        .unwrap();

    let other = self::images(&scratch.path().join("other")).await;
    let cache = other.import_cache(&place).await.unwrap();
    let blob = path
        .join("blobs/sha256")
        .join(cache.blobs[&one.diff_ids[0]].digest.hex());
    std::fs::write(&blob, "something else").unwrap();
    let wrong = other
        .fetch_layer(&cache, &one.diff_ids[0])
        .await
        .unwrap_err();
    assert!(wrong.to_string().contains("digest mismatch"), "{wrong}");
    assert!(!other.has_layer(&one.diff_ids[0]));
    std::fs::write(path.join("index.json"), "{").unwrap();
    assert!(matches!(
        other.import_cache(&place).await,
        Err(CacheError::Json { .. })
    ));
}
