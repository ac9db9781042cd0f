//! Tests image builds: each instruction's result, the cache, services with `build`, pushes, and
//! interrupted builds.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;
use std::time::Duration;

use crate::container::leaves_only_the_default_network;
use crate::registry::{Registry, only_anna};
use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, binary, eventually};

/// The test cases. Each paragraph has a name, a Dockerfile without its first `FROM`, and, after
/// `= `, either what its steps print after `=> ` or the end of the error. Surprising results match
/// BuildKit; `tests/peers/builders.sh` runs the cases against other builders.
const CASES: &str = include_str!("build/cases.txt");

/// Creates the files that the cases copy.
fn context(host: &Host) -> std::path::PathBuf {
    let directory = host.path("context");
    let script = include_str!("build/context.sh");
    host.run("sh", &["-c", script, "sh", directory.to_str().unwrap()])
        .succeeds();
    directory
}

#[test]
fn dockerfiles_produce_the_expected_results() {
    let host = Host::new();
    let context = context(&host);
    let mut wrong = String::new();
    for case in CASES.trim_end().split("\n\n") {
        let (name, rest) = case.split_once('\n').unwrap();
        let (text, expected) = rest.rsplit_once("\n= ").unwrap();
        let file = host.path("Dockerfile");
        fs::write(&file, format!("FROM busybox:1.35 AS base\n{text}\n")).unwrap();
        let ran = host.wharfie(&format!(
            "--progress plain image build -f {} {}",
            file.display(),
            context.display()
        ));
        let printed = ran
            .stderr
            .lines()
            .filter_map(|line| Some(line.split_once(" => ")?.1));
        let printed = Vec::from_iter(printed.map(str::trim)).join(" ");
        let is_right = if ran.code == 0 {
            printed == expected
        } else {
            ran.stderr.trim_end().ends_with(expected)
        };
        if !is_right {
            wrong += &format!("{name}: expected {expected:?}, got {printed:?}\n{ran}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
    fs::write(context.join(".dockerignore"), "ignored\n[a-\n").unwrap();
    let file = host.path("Dockerfile");
    let line = format!("image build -f {} {}", file.display(), context.display());
    host.wharfie(&line)
        .fails_with(1)
        .says(".dockerignore, line 2: syntax error in pattern: [a-");
    host.leaves_nothing();
}

/// The contents of large files are written while the layer is hashed.
#[test]
fn large_context_files_reach_steps_and_archives_intact() {
    let (host, other) = (Host::new(), Host::new());
    let context = host.path("context");
    fs::create_dir(&context).unwrap();
    let content: String = (0..400_000).map(|line| format!("{line}\n")).collect();
    fs::write(context.join("large"), &content).unwrap();
    let text = "FROM busybox:1.35\nCOPY large /copied\nRUN --mount=source=large,target=/mounted cmp /mounted /copied\n";
    fs::write(context.join("Dockerfile"), text).unwrap();
    host.wharfie(&format!("image build -t large:1 {}", context.display()))
        .succeeds();
    let archive = host.path("large.tar");
    host.wharfie(&format!("image save -o {} large:1", archive.display()))
        .succeeds();
    other
        .wharfie(&format!("image load -i {}", archive.display()))
        .succeeds();
    let copied = other.wharfie("container run --rm --network none large:1 cat /copied");
    assert!(copied.succeeds().stdout == content);
    host.leaves_nothing();
}

/// The first `COPY` gets its key after it has run, the others before.
#[test]
fn a_first_copy_is_found_in_the_cache_by_its_contents() {
    let host = Host::new();
    let context = host.path("context");
    fs::create_dir_all(context.join("files")).unwrap();
    fs::write(
        context.join("Dockerfile"),
        "FROM busybox:1.35\nCOPY files /files\n",
    )
    .unwrap();
    let write = |small: &str, large: &str| {
        fs::write(context.join("files/small"), small).unwrap();
        fs::write(context.join("files/large"), large.repeat(2 << 20)).unwrap();
        // Digests of more recent files are not cached.
        std::thread::sleep(Duration::from_millis(200));
    };
    let build = |options: &str| {
        let path = context.display();
        (host.wharfie(&format!(
            "--progress plain image build -t copied:1 {options} {path}"
        )))
        .succeeds()
    };
    let contents = || {
        let run = "container run --rm --network none copied:1 head -qc1 /files/small /files/large";
        host.wharfie(run).succeeds().stdout
    };
    for (small, large, options, is_cached) in [
        ("a", "b", "", false),
        ("a", "b", "", true),
        ("c", "b", "--no-cache", false),
        ("c", "d", "", false),
        ("c", "b", "", true),
    ] {
        write(small, large);
        let built = build(options);
        assert_eq!(built.stderr.contains("CACHED"), is_cached, "{built}");
        assert_eq!(contents(), format!("{small}{large}"));
    }
}

#[test]
fn a_copy_that_fills_the_disk_says_so_and_frees_its_space() {
    let mut host = Host::bare();
    let (data, context) = (host.path("data"), host.path("context"));
    fs::create_dir_all(&data).unwrap();
    fs::create_dir_all(&context).unwrap();
    host.shell(&format!(
        "mount -t tmpfs -o size=24m none {}",
        data.display()
    ))
    .succeeds();
    host.start_agent();
    fs::write(
        context.join("Dockerfile"),
        "FROM scratch\nCOPY large /large\n",
    )
    .unwrap();
    let build = |megabytes: usize| {
        fs::write(context.join("large"), vec![1; megabytes << 20]).unwrap();
        host.wharfie(&format!("image build -q -t large:1 {}", context.display()))
    };
    let failed = build(32);
    assert!(failed.code != 0, "{failed}");
    failed.says(">>> COPY large").says("o space left on device");
    host.wharfie("image ls").succeeds().never_says("large");
    eventually("the sandbox is gone", || {
        let left = host.shell(&format!("find {}/build -name large", data.display()));
        left.stdout.is_empty().then_some(()).ok_or(left.to_string())
    });
    build(12).succeeds();
}

#[test]
fn a_step_whose_files_change_meanwhile_is_not_cached() {
    let host = Host::new();
    let context = context(&host);
    // The step waits until the test has changed the file that it has mounted.
    let text = "FROM busybox:1.35\nRUN --mount=source=f,target=/f --mount=type=cache,target=/cache \
                touch /cache/begun; for i in $(seq 1200); do [ -e /cache/changed ] && break; sleep 0.1; done\n";
    fs::write(context.join("Dockerfile"), text).unwrap();
    let build = || {
        host.wharfie(&format!(
            "--progress plain image build {}",
            context.display()
        ))
        .succeeds()
    };
    let caches = host.path("data/build/cache");
    let first = std::thread::scope(|scope| {
        let building = scope.spawn(build);
        let begun = eventually("the step has begun", || {
            let found = host.run("find", &[caches.to_str().unwrap(), "-name", "begun"]);
            let path = found.stdout.lines().next().map(std::path::PathBuf::from);
            path.ok_or(found.to_string())
        });
        fs::write(context.join("f"), "F\n").unwrap();
        fs::write(begun.with_file_name("changed"), "").unwrap();
        building.join().unwrap()
    });
    first.says("changed during step");
    fs::write(context.join("f"), "f\n").unwrap();
    build().never_says("CACHED");
    build().says("CACHED");
    host.leaves_nothing();
}

const SHOP: &str = "\
services:
  web:
    build:
      context: web
      additional_contexts: {base: 'service:base'}
      secrets: [token]
    init: true
    command: sleep 1000000
  base:
    build: {context: web, dockerfile_inline: \"FROM busybox:1.35\\nRUN echo base > /base\\n\"}
    scale: 0
secrets: {token: {file: token}}
";

fn write_web(host: &Host, version: &str) {
    let file = host.project("shop", SHOP);
    let directory = file.parent().unwrap();
    fs::create_dir_all(directory.join("web")).unwrap();
    fs::write(directory.join("token"), "hidden").unwrap();
    fs::write(directory.join("web/version"), version).unwrap();
    let dockerfile = "FROM base\nCOPY version /\nRUN --mount=type=secret,id=token wc -c < /run/secrets/token > /size\n";
    fs::write(directory.join("web/Dockerfile"), dockerfile).unwrap();
}

#[test]
fn up_builds_what_is_missing_and_a_build_without_changes_gives_the_same_image() {
    let host = Host::new();
    write_web(&host, "one");
    let id = || {
        let inspect = "image inspect shop-web";
        let text = host.wharfie(inspect).succeeds().stdout;
        let images: serde_json::Value = serde_json::from_str(&text).unwrap();
        images[0]["Id"].as_str().unwrap().to_owned()
    };
    host.compose("shop", SHOP, "up -d").succeeds();
    let read = |path: &str| {
        host.exec("shop", "web", &format!("cat {path}"))
            .succeeds()
            .stdout
    };
    assert_eq!(
        (read("/version"), read("/size"), read("/base")),
        ("one".into(), "6\n".into(), "base\n".into())
    );
    let first = id();
    host.compose("shop", SHOP, "build")
        .succeeds()
        .says("CACHED");
    assert_eq!(id(), first);
    write_web(&host, "two");
    host.compose("shop", SHOP, "up -d").succeeds();
    assert_eq!(
        read("/version"),
        "one",
        "an existing image is not built again"
    );
    host.compose("shop", SHOP, "up -d --build").succeeds();
    assert_eq!(read("/version"), "two");
    let history = host.wharfie("image history --no-trunc shop-web").succeeds();
    history.never_says("hidden");
    host.compose("shop", SHOP, "down -v").succeeds();
    host.wharfie("builder prune -f")
        .succeeds()
        .says("Total reclaimed space");
    host.leaves_nothing();
}

#[test]
fn built_and_committed_images_go_to_a_registry_and_come_back() {
    let host = Host::new();
    let registry = Registry::serve(
        &host,
        "http://127.0.0.1:5000",
        "",
        &only_anna(&host),
        "-u anna:secret",
    );
    let file = "services:\n  web:\n    image: 127.0.0.1:5000/shop/web:1\n    build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nRUN echo built > /made\\n\"}\n    command: sleep 1000000\n    init: true\n";
    host.compose("shop", file, "build").succeeds();
    host.compose("shop", file, "push")
        .fails_with(1)
        .says("push access to 127.0.0.1:5000/shop/web denied");
    host.wharfie("login http://127.0.0.1:5000/v2/ -u anna -p wrong")
        .fails_with(1)
        .says("incorrect username or password");
    host.wharfie("login 127.0.0.1:5000 -u anna -p secret")
        .succeeds()
        .says("Login Succeeded");
    host.compose("shop", file, "push")
        .succeeds()
        .says("Pushed")
        .says("digest: sha256:");
    host.compose("shop", file, "push")
        .succeeds()
        .says("Layer already exists");
    host.wharfie("image rm 127.0.0.1:5000/shop/web:1")
        .succeeds();
    host.compose("shop", file, "up -d --no-build").succeeds();
    host.exec("shop", "web", "cat /made; echo new > /new; rm /made")
        .says("built");
    host.compose("shop", file, "commit web 127.0.0.1:5000/shop/web:2")
        .succeeds();
    host.wharfie("image push 127.0.0.1:5000/shop/web:2")
        .succeeds()
        .says("Layer already exists");
    host.wharfie("logout 127.0.0.1:5000").succeeds();
    host.wharfie("image push 127.0.0.1:5000/shop/web:2")
        .fails_with(1)
        .says("denied");
    host.wharfie("login 127.0.0.1:5000 -u anna -p secret")
        .succeeds();
    host.wharfie("image rm 127.0.0.1:5000/shop/web:2")
        .succeeds();
    let second = file.replace("web:1", "web:2");
    host.compose("shop", &second, "up -d --no-build").succeeds();
    host.exec("shop", "web", "cat /new; ls /made 2>&1")
        .says("new")
        .says("No such file");
    host.compose("shop", &second, "down").succeeds();
    drop(registry);
    host.leaves_nothing();
}

#[test]
fn many_steps_and_a_concurrent_prune_are_harmless() {
    let host = Host::new();
    let steps: String = (0..60)
        .map(|number| format!("RUN true {number}\n"))
        .collect();
    let file = host.path("Dockerfile");
    fs::write(&file, format!("FROM busybox:1.35\n{steps}")).unwrap();
    let line = format!(
        "image build -f {} {}",
        file.display(),
        host.path("").display()
    );
    let mut build = host.command(binary());
    let mut build = build
        .args(line.split(' '))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    std::thread::sleep(std::time::Duration::from_millis(500));
    host.wharfie("image prune -af").succeeds();
    assert!(build.wait().unwrap().success());
    host.leaves_nothing();
}

#[test]
fn services_with_the_same_dockerfile_are_built_concurrently() {
    let host = Host::new();
    let text = "services:\n  a: &a {build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nRUN sleep 1; head -c 99999 /dev/urandom > /r\\nRUN wc -c /r\\n\"}}\n  b: *a\n  c: *a\n";
    for _ in 0..2 {
        host.compose("same", text, "build --no-cache").succeeds();
        // The random file is the same everywhere, so identical steps ran only once.
        let inspected = host.wharfie("image inspect same-a same-b same-c");
        let images: Vec<serde_json::Value> =
            serde_json::from_str(&inspected.succeeds().stdout).unwrap();
        assert_eq!(images[0]["RootFS"], images[1]["RootFS"]);
        assert_eq!(images[0]["RootFS"], images[2]["RootFS"]);
    }
    host.leaves_nothing();
}

#[test]
fn a_context_comes_from_a_repository_an_archive_or_standard_input() {
    let host = Host::new();
    let served = host.path("served");
    let script = format!(
        "mkdir -p {0}/app/web && cd {0}/app && printf 'FROM busybox:1.35\nCOPY f /f\nRUN sed \"s/^/=> /\" /f\n' > web/Dockerfile \
         && echo first > web/f && git init -q -b main . && git add . && git -c user.name=a -c user.email=a@b commit -qm 1 && git tag one \
         && echo second > web/f && git -c user.name=a -c user.email=a@b commit -qam 2 && touch .git/git-daemon-export-ok \
         && git clone -q --bare . {0}/app.git && git -C {0}/app.git update-server-info && tar -czf {0}/web.tar.gz -C web . && cp web/Dockerfile {0}/plain",
        served.display()
    );
    host.shell(&script).succeeds();
    let serve = |program: &str| {
        let line = format!("cd {} && exec {program}", served.display());
        let mut command = host.command("sh");
        let command = command.args(["-c", &line]).stderr(Stdio::null());
        command.spawn().unwrap()
    };
    let mut daemon = serve(
        "$(git --exec-path)/git-daemon --listen=127.0.0.1 --reuseaddr --export-all --base-path=$PWD",
    );
    let mut web = serve("busybox httpd -f -p 127.0.0.1:8000");
    eventually("both answer", || {
        let answers =
            host.shell("git ls-remote git://127.0.0.1/app && curl -sf http://127.0.0.1:8000/plain");
        if answers.code == 0 {
            Ok(())
        } else {
            Err(answers.to_string())
        }
    });

    let build = |context: &str, expected: &str| {
        let line = format!("--progress plain image build --no-cache {context}");
        host.wharfie(&line)
            .succeeds()
            .says(&format!("=> {expected}"));
    };
    build("git://127.0.0.1/app#main:web", "second");
    build("git://127.0.0.1/app#one:web", "first");
    build("http://127.0.0.1:8000/app.git#:web", "second");
    build("http://127.0.0.1:8000/app.git#one:web", "first");
    host.wharfie("image build git://127.0.0.1/app#nope")
        .fails_with(1)
        .says("has no branch, tag or commit nope");
    let local = served.join("app/web");
    build(
        &format!("-f http://127.0.0.1:8000/plain {}", local.display()),
        "second",
    );
    build("http://127.0.0.1:8000/web.tar.gz", "second");
    let stdin = format!(
        "{} --progress plain image build - < {}/web.tar.gz",
        binary(),
        served.display()
    );
    host.shell(&stdin).succeeds().says("CACHED");
    host.wharfie("image build http://127.0.0.1:8000/plain")
        .fails_with(1)
        .says("/f");
    host.wharfie("image build git://127.0.0.1/app#main:../..")
        .fails_with(1)
        .says("has no directory");
    let file = "services: {web: {build: 'git://127.0.0.1/app#one:web', command: cat /f}}";
    host.compose("remote", file, "up").succeeds().says("first");
    host.compose("remote", file, "down").succeeds();
    let file = r#"services:
  web:
    command: cat /git /archive
    build:
      additional_contexts: {git: 'git://127.0.0.1/app#one:web', archive: 'http://127.0.0.1:8000/web.tar.gz'}
      dockerfile_inline: "FROM busybox:1.35\nCOPY --from=git f /git\nCOPY --from=archive f /archive"
"#;
    (host.compose("named", file, "up").succeeds().says("| first")).says("| second");
    host.compose("named", file, "down").succeeds();

    daemon.kill().unwrap();
    web.kill().unwrap();
    let _ = (daemon.wait(), web.wait());
    host.leaves_nothing();
}

/// The stage that fails cancels the other one, whose threads are still creating files.
#[test]
fn a_failed_build_leaves_no_sandbox_of_its_other_stages() {
    let host = Host::new();
    let context = host.path("context");
    fs::create_dir_all(context.join("many")).unwrap();
    for number in 0..20_000 {
        fs::write(context.join(format!("many/{number}")), "").unwrap();
    }
    for delay in ["0.1", "0.4", "0.8"] {
        let text = format!(
            "FROM busybox:1.35 AS fails\nRUN sleep {delay}; false\n\
             FROM busybox:1.35\nCOPY many /many\nCOPY --from=fails /etc /etc\n"
        );
        fs::write(context.join("Dockerfile"), text).unwrap();
        host.wharfie(&format!("image build --no-cache {}", context.display()))
            .fails_with(1);
        eventually("no sandbox is left", || {
            let left = fs::read_dir(host.path("data/build/containers")).unwrap();
            let mut names = left.map(|entry| entry.unwrap().file_name());
            let sandbox = names.find(|name| name != "init-layer");
            sandbox.map_or(Ok(()), |name| Err(name.display().to_string()))
        });
    }
}

#[test]
fn a_killed_build_leaves_nothing_and_resumes_where_it_stopped() {
    let mut host = Host::new();
    let directory = host.path("slow");
    fs::create_dir_all(&directory).unwrap();
    let text = "FROM busybox:1.35\nRUN echo once > /once\nRUN [ -e /run/quick ] || sleep 987654\n";
    fs::write(directory.join("Dockerfile"), text).unwrap();
    let is_running = |host: &Host| host.shell("pgrep -f 'sleep [9]87654'").code == 0;
    let line = format!("image build {}", directory.display());
    for kills_node in [false, true] {
        let mut build = host.command(binary());
        let build = build
            .args(line.split(' '))
            .stderr(Stdio::null())
            .stdout(Stdio::null());
        let mut build = build.spawn().unwrap();
        eventually("the step runs", || {
            is_running(&host).then_some(()).ok_or_else(String::new)
        });
        if kills_node {
            host.kill_agent();
            host.start_agent();
        } else {
            let pid = nix::unistd::Pid::from_raw(build.id().cast_signed());
            nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
        }
        build.wait().unwrap();
        eventually("the step has ended", || {
            (!is_running(&host)).then_some(()).ok_or_else(String::new)
        });
    }
    fs::write(
        directory.join("Dockerfile"),
        text.replace("sleep 987654", "true"),
    )
    .unwrap();
    host.wharfie(&format!("--progress plain {line}"))
        .succeeds()
        .says("CACHED");
    host.leaves_nothing();
}

#[test]
fn an_image_that_is_built_on_one_node_runs_on_all() {
    let cluster = Cluster::of(2, 1);
    let file = "services:\n  web:\n    build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nRUN echo here > /made\\n\"}\n    command: httpd -f -p 80 -h /\n    init: true\n    ports: ['8080:80']\n    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}\n";
    cluster
        .host(1)
        .compose("shop", file, "up -d --wait")
        .succeeds();
    for index in 0..cluster.count() {
        cluster.within(secs(30), "each node answers", || {
            match cluster
                .host(index)
                .shell("curl -sf --max-time 5 http://127.0.0.1:8080/made")
            {
                ran if ran.stdout == "here\n" => Ok(()),
                ran => Err(ran.to_string()),
            }
        });
    }
}

/// Writes what a step sees into a file of the image.
const SEEN: &str = r#"FROM busybox:1.35 AS wanted
ARG A
RUN --mount=type=ssh --mount=type=secret,id=known { \
      echo "arg $A"; grep there /etc/hosts; df -k /dev/shm | tail -1; ulimit -Hn; ulimit -Sn; \
      ls "$SSH_AUTH_SOCK"; cat /run/secrets/known; ls /sys/class/net; \
    } > /seen
FROM wanted
RUN false
"#;

#[test]
fn every_build_attribute_takes_effect() {
    let host = Host::new();
    let socket = host.path("agent.sock");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let text = format!(
        "\
services:
  web:
    build:
      context: .
      dockerfile: other.Dockerfile
      target: wanted
      args: {{A: one}}
      labels: {{level: high}}
      tags: [extra:1]
      network: none
      extra_hosts: ['there:10.9.8.7']
      shm_size: 32m
      ulimits: {{nofile: {{soft: 100, hard: 200}}}}
      platforms: [linux/{architecture}]
      ssh: ['default={}']
      secrets: [{{source: token, target: known, uid: '0', gid: '0', mode: 0400}}]
      no_cache_filter: [wanted]
    command: sleep 1000000
    init: true
  free:
    build:
      context: .
      dockerfile_inline: \"FROM busybox:1.35\\nRUN --security=insecure grep CapEff /proc/self/status > /caps\\nRUN --network=host ls /sys/class/net > /net\\n\"
      privileged: true
      entitlements: [network.host]
      no_cache: true
    command: sleep 1000000
    init: true
secrets: {{token: {{file: token}}}}
",
        socket.display()
    );
    let file = host.project("all", &text);
    fs::write(file.with_file_name("token"), "hidden\n").unwrap();
    fs::write(file.with_file_name("other.Dockerfile"), SEEN).unwrap();
    host.compose("all", &text, "up -d").succeeds();
    let seen = host.exec("all", "web", "cat /seen").succeeds();
    let seen = seen
        .says("arg one")
        .says("10.9.8.7\tthere")
        .says("32768")
        .says("200\n100\n");
    let seen = seen.says("/run/buildkit/ssh_agent.0").says("hidden");
    assert!(seen.stdout.ends_with("hidden\nlo\n"), "{seen}");
    let image = host.wharfie("image inspect extra:1").succeeds();
    image.says("\"level\": \"high\"").says(architecture);
    host.exec("all", "free", "cat /caps")
        .never_says("00000000a80425fb");
    // Only the host has the bridges.
    host.exec("all", "free", "cat /net").says("wh-");
    host.compose("all", &text, "build")
        .succeeds()
        .never_says("CACHED");
    host.compose("all", &text, "down").succeeds();
    let pulling = text.replace("no_cache: true", "pull: true");
    host.compose("all", &pulling, "build free")
        .fails_with(1)
        .says("cannot reach registry docker.io");
    host.leaves_nothing();
}

/// The other machine is a node at another address: `ssh` and TCP with certificates use the same
/// code path.
#[test]
fn another_machine_builds_and_gets_images_without_a_registry() {
    let host = Host::new();
    let other = Host::new();
    let socket = other.path("run/wharfie.sock");
    let proxy = "socat TCP-LISTEN:2375,bind=127.0.0.1,reuseaddr,fork UNIX-CONNECT:";
    let mut forward = host
        .command("sh")
        .args(["-c", &format!("exec {proxy}{}", socket.display())])
        .spawn()
        .unwrap();
    let project = host.project("app", "");
    let directory = project.parent().unwrap();
    fs::write(
        directory.join("Dockerfile"),
        "FROM busybox:1.35\nCOPY . /app\nCMD cat /app/text\n",
    )
    .unwrap();
    fs::write(directory.join("text"), "one\n").unwrap();
    fs::write(directory.join("secret"), "hidden\n").unwrap();
    fs::write(directory.join(".dockerignore"), "secret\n").unwrap();
    // Names are bytes, and special files are copied as on this host.
    let latin = std::ffi::OsStr::from_bytes(b"caf\xe9.txt");
    fs::write(directory.join(latin), "").unwrap();
    let pipe = directory.join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRUSR).unwrap();
    fs::hard_link(directory.join("text"), directory.join("same")).unwrap();
    let exact = "setcap cap_net_raw+ep Dockerfile && ln -s .//text link";
    (host.shell(&format!("cd {} && {exact}", directory.display()))).succeeds();
    let remote = "-H tcp://127.0.0.1:2375";
    let build = || {
        let line = format!("{remote} image build -t own:1 {}", directory.display());
        eventually("the other node answers", || match host.wharfie(&line) {
            ran if ran.code == 0 => Ok(ran),
            ran => Err(ran.to_string()),
        })
    };
    build().says("transferring context: 8 files");
    let layers = |host: &Host, name: &str| {
        let text = host
            .wharfie(&format!("image inspect {name}"))
            .succeeds()
            .stdout;
        let images: serde_json::Value = serde_json::from_str(&text).unwrap();
        images[0]["RootFS"].clone()
    };
    let line = format!("image build -t local:1 {}", directory.display());
    host.wharfie(&line).succeeds();
    assert_eq!(layers(&other, "own:1"), layers(&host, "local:1"));
    let run = |host: &Host, line: &str| {
        let ran = host.wharfie(&format!("container run --rm own:1 {line}"));
        ran.succeeds().stdout
    };
    assert_eq!(run(&other, "cat /app/text"), "one\n");
    assert!(!run(&other, "ls /app").contains("secret"));
    assert!(run(&other, "find /app -name caf*").starts_with("/app/caf"));
    assert_eq!(run(&other, "find /app -type p"), "/app/pipe\n");
    build().never_says("transferring");
    let rewrite = "cp -p text ../dated && echo two >text && touch -r ../dated text";
    (host.shell(&format!("cd {} && {rewrite}", directory.display()))).succeeds();
    build().says("transferring context: 2 files");
    assert_eq!(run(&other, "cat /app/text"), "two\n");

    // The copy is a part of the build cache. Services with one directory share it.
    other.wharfie("builder prune -f").succeeds();
    let services = "services:\n  a: &a {build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nCOPY text /\\n\"}}\n  b: *a\n  c: *a\n";
    let built = host.compose("app", services, &format!("{remote} build"));
    let built = built.succeeds().says("transferring context: 8 files");
    assert_eq!(built.stderr.matches("transferring").count(), 1, "{built}");

    // Send the image back without a registry: only the new layer is transferred.
    other
        .wharfie(&format!(
            "image send own:1 unix://{}",
            host.path("run/wharfie.sock").display()
        ))
        .succeeds()
        .says("sent 1 of 2 layers");
    assert_eq!(run(&host, "cat /app/text"), "two\n");
    fs::write(directory.join("Dockerfile"), "FROM scratch\nCOPY text /\n").unwrap();
    let both = "image build --platform linux/amd64,linux/arm64 -t both:1";
    other
        .wharfie(&format!("{both} {}", directory.display()))
        .succeeds();
    other
        .wharfie(&format!(
            "image send both:1 unix://{}",
            host.path("run/wharfie.sock").display()
        ))
        .succeeds()
        .says("sent 2 of 2 layers");
    // The digest of the index covers all platforms.
    let descriptor = |host: &Host| {
        let text = host.wharfie("image inspect both:1").succeeds().stdout;
        let images: serde_json::Value = serde_json::from_str(&text).unwrap();
        images[0]["Descriptor"].clone()
    };
    assert!(descriptor(&other)["digest"].is_string());
    assert_eq!(descriptor(&other), descriptor(&host));
    forward.kill().unwrap();
    forward.wait().unwrap();
    for host in [&host, &other] {
        leaves_only_the_default_network(host);
    }
}

#[test]
fn an_output_leaves_the_stored_images_as_they_are() {
    let host = Host::new();
    let (context, out) = (host.path("context"), host.path("out"));
    let (context, out) = (context.display(), out.display());
    let script =
        format!("mkdir {context} && printf 'FROM busybox:1.35\nLABEL a=1' > {context}/Dockerfile");
    host.shell(&script).succeeds();
    let images = || host.wharfie("image ls -aq").succeeds().stdout.clone();
    // First no stored image with the same result, then an unnamed one, then a named one.
    for stored in ["-o type=cacheonly", "", "-o type=image,name=app:1"] {
        host.wharfie(&format!("image build {stored} {context}"))
            .succeeds();
        let before = images();
        host.wharfie(&format!("image build -o {out} {context}"))
            .succeeds();
        assert_eq!(images(), before, "{stored}");
    }
    host.wharfie("image history -q app:1").succeeds();
    host.wharfie(&format!("image build --progress json {context}"))
        .succeeds()
        .says("{\"id\":");
}

/// The BuildKit of dockerd 20.10 fails with "too many links".
#[test]
fn a_copy_onto_a_symlink_loop_fails() {
    const FILE: &str = "\
services:
  web:
    build:
      dockerfile_inline: |
        FROM busybox:1.35
        RUN ln -s loop /loop
        COPY compose.yaml /loop
";
    let host = Host::new();
    let build = host.compose("app", FILE, "build");
    build.fails_with(1).says("cannot copy to /loop");
}
