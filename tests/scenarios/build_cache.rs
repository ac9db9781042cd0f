//! Tests exporting and importing build caches: through a registry, a directory, or inline in an
//! image.

use std::fs;

use crate::container::leaves_only_the_default_network;
use crate::registry::Registry;
use crate::support::{Host, Ran};

/// The step in `build` has a different result on each run. What the steps print does not appear in
/// their titles.
const TEXT: &str = "\
FROM busybox:1.35 AS build
COPY source /source
RUN printf com%s piling; head -c 99 /dev/urandom | sha256sum > /made
FROM busybox:1.35
WORKDIR /srv
COPY --from=build /made made
RUN printf finish%s ing; date > /done
";

const CACHE: &str = "127.0.0.1:5000/shop/cache:1";

fn write(host: &Host, source: &str) {
    let directory = host.path("app");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("Dockerfile"), TEXT).unwrap();
    fs::write(directory.join("source"), source).unwrap();
}

fn build(host: &Host, options: &str) -> Ran {
    let path = host.path("app").display().to_string();
    host.wharfie(&format!(
        "--progress plain image build -t app:1 {options} {path}"
    ))
}

/// Returns the image id, which covers its files and their creation times.
fn id(host: &Host) -> String {
    let text = host.wharfie("image inspect app:1").succeeds().stdout;
    let images: serde_json::Value = serde_json::from_str(&text).unwrap();
    images[0]["Id"].as_str().unwrap().to_owned()
}

/// Clears all builds, as on a node that has never built the image.
fn forget(host: &Host) {
    host.wharfie("image rm -f app:1").succeeds();
    host.wharfie("builder prune -f").succeeds();
}

#[test]
fn a_registry_cache_lets_other_nodes_skip_the_steps() {
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    write(&host, "one");
    for mode in ["min", "max"] {
        let to = format!("--no-cache --cache-to type=registry,ref={CACHE},mode={mode}");
        build(&host, &to).succeeds().says("exporting cache to");
        let first = id(&host);
        forget(&host);
        let again = build(&host, &format!("--cache-from {CACHE}"));
        again.succeeds().says("CACHED").never_says("compiling");
        assert_eq!(id(&host), first, "{mode}");
        forget(&host);
    }

    // The stage did not change, and a cache with all steps has its files.
    let file = host.path("app/Dockerfile");
    fs::write(&file, TEXT.replace("/done", "/finished")).unwrap();
    let changed = build(&host, &format!("--cache-from {CACHE} --cache-to {CACHE}"));
    changed.succeeds().says("finishing").never_says("compiling");
    write(&host, "two");
    let changed = build(&host, &format!("--cache-from {CACHE}"));
    changed.succeeds().says("compiling");

    let missing = build(
        &host,
        "--no-cache-filter build --cache-from 127.0.0.1:5000/none:1",
    );
    missing
        .succeeds()
        .says("cannot use the cache 127.0.0.1:5000/none:1")
        .says("compiling");
    drop(registry);
    forget(&host);
    let unreachable = build(&host, &format!("--cache-from {CACHE} --cache-to {CACHE}"));
    unreachable
        .succeeds()
        .says("cannot use the cache")
        .says("cannot write the cache")
        .says("compiling");
    host.leaves_nothing();
}

#[test]
fn an_image_carries_its_own_inline_cache() {
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    write(&host, "one");
    let name = "127.0.0.1:5000/shop/app:1";
    let path = host.path("app").display().to_string();
    let line = format!("image build --cache-to type=inline -t {name} --push {path}");
    host.wharfie(&line).succeeds();
    let made = host.wharfie(&format!("container run --rm {name} cat /srv/made"));
    host.wharfie(&format!("image rm -f {name}")).succeeds();
    host.wharfie("builder prune -f").succeeds();
    let again = build(&host, &format!("--cache-from {name}")).succeeds();
    again.never_says("compiling").never_says("finishing");
    let same = host.wharfie("container run --rm app:1 cat /srv/made");
    assert_eq!(same.succeeds().stdout, made.succeeds().stdout);
    drop(registry);
    leaves_only_the_default_network(&host);
}

#[test]
fn a_service_keeps_its_cache_in_a_directory() {
    let host = Host::new();
    write(&host, "one");
    let cache = host.path("cache").display().to_string();
    let text = format!(
        "services:\n  web:\n    image: app:1\n    build:\n      context: {}\n      cache_from: ['type=local,src={cache}']\n      cache_to: ['type=local,dest={cache},mode=max']\n",
        host.path("app").display()
    );
    let build = |words: &str| host.compose("app", &text, &format!("--progress plain {words}"));
    build("build").succeeds().says("compiling");
    let first = id(&host);
    forget(&host);
    build("build").succeeds().never_says("compiling");
    assert_eq!(id(&host), first);

    // A corrupted layer is detected and rebuilt.
    forget(&host);
    let damage = format!(
        "for blob in {cache}/blobs/sha256/*; do [ $(wc -c < $blob) -lt 1000 ] && head -c 2 $blob | grep -q '^{{\"' || echo x > $blob; done"
    );
    host.shell(&damage);
    build("build")
        .succeeds()
        .says("cannot use the cache")
        .says("compiling");
    host.leaves_nothing();
}

#[test]
fn a_build_without_the_cache_reuses_nothing_from_the_last_one() {
    let host = Host::new();
    let directory = host.path("app");
    fs::create_dir_all(&directory).unwrap();
    let text = "FROM busybox:1.35 AS one\nRUN head -c 9 /dev/urandom | base64 > /made\nWORKDIR /srv\nFROM one AS two\nRUN cp /made /srv\n";
    fs::write(directory.join("Dockerfile"), text).unwrap();
    let made = |options: &str| {
        build(&host, options).succeeds();
        let ran = host.wharfie("container run --rm app:1 cat /made /srv/made");
        let stdout = ran.succeeds().stdout;
        let lines: Vec<&str> = stdout.lines().collect();
        assert_eq!(lines[0], lines[1]);
        lines[0].to_owned()
    };
    let first = made("");
    assert_eq!(made(""), first);
    let second = made("--no-cache");
    assert_ne!(second, first);
    assert_ne!(made("--no-cache-filter one"), second);
    leaves_only_the_default_network(&host);
}

#[test]
fn prune_keeps_what_its_options_do_not_select() {
    let host = Host::new();
    write(&host, "one");
    build(&host, "").succeeds();
    for options in [
        "--filter until=24h",
        "--filter type=exec.cachemount",
        "--keep-storage 1GB",
    ] {
        host.wharfie(&format!("builder prune -f {options}"))
            .succeeds();
        build(&host, "").succeeds().never_says("compiling");
    }
    host.wharfie("builder prune -f --filter type=regular --keep-storage 1")
        .succeeds();
    build(&host, "").succeeds().says("compiling");
}

#[test]
fn source_date_epoch_gives_the_same_image_at_another_time() {
    let host = Host::new();
    write(&host, "one");
    let text = "FROM busybox:1.35\nCOPY source /a/\nRUN sleep 1; touch /new; ln -s /bin /link; touch -d @5 /old\n";
    fs::write(host.path("app/Dockerfile"), text).unwrap();
    build(&host, "").succeeds();
    let ids = ["", "--no-cache"].map(|options| {
        build(
            &host,
            &format!("--build-arg SOURCE_DATE_EPOCH=1000 {options}"),
        )
        .succeeds();
        id(&host)
    });
    assert_eq!(ids[0], ids[1]);
    let times = host.wharfie("container run --rm app:1 stat -c %Y /a /new /old");
    assert_eq!(times.stdout, "1000\n1000\n5\n");
}

#[test]
fn a_step_reruns_with_another_hostname() {
    let host = Host::new();
    write(&host, "");
    fs::write(
        host.path("app/Dockerfile"),
        "FROM busybox:1.35\nRUN hostname >/name\n",
    )
    .unwrap();
    let cache = host.path("cache");
    let caches = format!(
        "--cache-to type=local,dest={0} --cache-from type=local,src={0}",
        cache.display()
    );
    for (option, expected) in [
        ("--build-arg BUILDKIT_SANDBOX_HOSTNAME=chosen", "chosen"),
        ("", "buildkitsandbox"),
    ] {
        build(&host, &format!("{caches} {option}")).succeeds();
        (host
            .wharfie("container run --rm --network none app:1 cat /name")
            .succeeds())
        .says(expected);
    }
}
