use super::*;

fn id(name: &str) -> Digest {
    Digest::of(name.as_bytes())
}

/// Parses shorthand such as `busybox:1 app:2 = A(base top)`, one image per line.
fn metadata(shorthand: &str) -> MetadataStore {
    let mut metadata = MetadataStore::default();
    for line in shorthand
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let (names, image) = line.split_once('=').unwrap();
        let (image, layers) = image
            .trim()
            .strip_suffix(')')
            .unwrap()
            .split_once('(')
            .unwrap();
        let diff_ids: Vec<Digest> = layers.split_whitespace().map(id).collect();
        let record = ImageRecord {
            manifest: id(&format!("manifest of {image}")),
            diff_ids,
            updated: 0,
            is_cached: false,
            second_copy: None,
            build: None,
        };
        let names = names
            .split_whitespace()
            .map(|name| match name.strip_suffix("@") {
                Some(name) => name.parse::<Reference>().unwrap().with_digest(id(image)),
                None => name.parse().unwrap(),
            });
        metadata.add(id(image), record, names);
    }
    metadata
}

fn shown(metadata: &MetadataStore, removed: Result<Vec<Removed>, ImageError>) -> String {
    let known = ["A", "B", "base", "top", "other"];
    let name = |digest: &Digest| {
        known
            .iter()
            .find(|n| id(n) == *digest)
            .map_or("?".to_owned(), |n| (*n).to_owned())
    };
    let removed = match removed {
        Err(error) => return error.to_string().replace(&id("A").short(), "A"),
        Ok(removed) => removed,
    };
    let lines = removed.iter().map(|removed| match removed {
        Removed::Untagged(name) => format!("-{}", name.split("sha256").next().unwrap()),
        Removed::Deleted(digest) => format!("x{}", name(digest)),
    });
    format!(
        "{} | {} images, {} names",
        lines.collect::<Vec<_>>().join(" "),
        metadata.images.len(),
        metadata.names.len()
    )
}

#[track_caller]
fn check(shorthand: &str, text: &str, removal: Removal, usage: &ContainerUse, expected: &str) {
    let mut metadata = metadata(shorthand);
    let text = if text == "A" {
        id("A").hex()[..12].to_owned()
    } else {
        text.to_owned()
    };
    let removed = metadata.remove(&text, removal, &|_| usage.clone());
    assert_eq!(shown(&metadata, removed), expected);
}

#[test]
fn removing_the_last_name_deletes_the_image() {
    let (careful, unused) = (Removal::Careful, ContainerUse::Unused);
    check(
        "a:1 a:2 a@ = A(base)",
        "a:1",
        careful,
        &unused,
        "-a:1 | 1 images, 2 names",
    );
    check(
        "a:1 a@ = A(base top)",
        "a:1",
        careful,
        &unused,
        "-a:1 -a@ xA xtop xbase | 0 images, 0 names",
    );
    check(
        "a:1 = A(base top)\nb:1 = B(base other)",
        "a:1",
        careful,
        &unused,
        "-a:1 xA xtop | 1 images, 1 names",
    );
    check(
        "a:1 a:2 a@ = A(base)",
        "A",
        careful,
        &unused,
        "-a@ -a:1 -a:2 xA xbase | 0 images, 0 names",
    );
    check(
        "= A(base)",
        "A",
        careful,
        &unused,
        "xA xbase | 0 images, 0 names",
    );
    check(
        "a:1 = A(base)",
        "b",
        careful,
        &unused,
        "No such image: b:latest",
    );
}

#[test]
fn images_in_use_are_not_deleted() {
    let (careful, forced) = (Removal::Careful, Removal::Forced);
    let stopped = ContainerUse::Stopped {
        container: "c1".into(),
    };
    let running = ContainerUse::Running {
        container: "c1".into(),
    };
    let image = "a:1 = A(base)";
    let conflict = "conflict: unable to remove repository reference \"a:1\" (must force) - container c1 is using its referenced image A";
    check(image, "a:1", careful, &stopped, conflict);
    check(image, "a:1", careful, &running, conflict);
    check(image, "a:1", forced, &running, "-a:1 | 1 images, 0 names");
    check(
        "a:1 a:2 = A(base)",
        "a:1",
        careful,
        &running,
        "-a:1 | 1 images, 1 names",
    );
    check(
        image,
        "A",
        careful,
        &stopped,
        "conflict: unable to delete A (must be forced) - image is being used by stopped container c1",
    );
    check(image, "A", forced, &stopped, "-a:1 | 1 images, 0 names");
    check(
        image,
        "A",
        forced,
        &running,
        "conflict: unable to delete A (cannot be forced) - image is being used by running container c1",
    );
    let two = "conflict: unable to delete A (must be forced) - image is referenced in multiple repositories";
    check(
        "a:1 b:1 = A(base)",
        "A",
        careful,
        &ContainerUse::Unused,
        two,
    );
    check(
        "a:1 b:1 = A(base)",
        "A",
        forced,
        &ContainerUse::Unused,
        "-a:1 -b:1 xA xbase | 0 images, 0 names",
    );
}

#[test]
fn names_win_over_ids_and_an_id_prefix_must_be_unique() {
    let hex = id("A").hex();
    let metadata = metadata(&format!("a:1 a@ = A(base)\n{}:latest = B(base)", &hex[..4]));
    let resolve = |text: &str| metadata.resolve(text).map(|resolved| resolved.id);
    assert_eq!(resolve("a:1").unwrap(), id("A"));
    assert_eq!(resolve(&hex[..4]).unwrap(), id("B"));
    assert_eq!(resolve(&hex[..5]).unwrap(), id("A"));
    assert_eq!(resolve(&format!("sha256:{hex}")).unwrap(), id("A"));
    assert_eq!(resolve(&format!("a@sha256:{hex}")).unwrap(), id("A"));
    assert_eq!(resolve(&format!("a:9@sha256:{hex}")).unwrap(), id("A"));
    assert!(matches!(
        resolve("sha256:"),
        Err(ImageError::NoSuchImage { .. })
    ));
    assert!(matches!(resolve("A b"), Err(ImageError::Reference(_))));
    let json = serde_json::to_string(&metadata).unwrap();
    assert_eq!(
        serde_json::from_str::<MetadataStore>(&json).unwrap(),
        metadata
    );
}

#[test]
fn a_name_for_several_platforms_keeps_all_their_images() {
    let mut metadata = metadata("a:1 = A(base)\n = B(base other)");
    let name = |text: &str| text.parse::<Reference>().unwrap();
    let index = IndexRecord {
        images: vec![id("A"), id("B")],
        manifest: Some(id("index")),
        blobs: vec![id("statement")],
    };
    metadata.set_index(name("a:1"), id("A"), index.clone());
    assert_eq!(metadata.parts(), BTreeSet::from([id("B")]));
    let by_digest = metadata.resolve(&id("index").to_string()).unwrap();
    assert_eq!(by_digest.id, id("A"));
    assert!(metadata.blobs_in_use(|_| false).contains(&id("statement")));

    metadata.set_index(name("b:1"), id("A"), index);
    let unused = |_: &Digest| ContainerUse::Unused;
    let removed = metadata.remove("a:1", Removal::Careful, &unused);
    assert_eq!(shown(&metadata, removed), "-a:1 | 2 images, 1 names");
    let removed = metadata.remove("b:1", Removal::Careful, &unused);
    assert_eq!(
        shown(&metadata, removed),
        "-b:1 xA xB xother xbase | 0 images, 0 names"
    );
}

#[test]
fn a_name_that_moves_leaves_its_index() {
    let mut metadata = metadata("a:1 = A(base)\n = B(other)");
    let name: Reference = "a:1".parse().unwrap();
    let index = IndexRecord {
        images: vec![id("A"), id("B")],
        manifest: None,
        blobs: Vec::new(),
    };
    metadata.set_index(name.clone(), id("A"), index);
    metadata.set_name(name, id("A"));
    assert!(metadata.parts().is_empty() && metadata.indexes.is_empty());
}
