//! Checks that a built image contains exactly what its steps produced, on every node, and that a
//! build changes nothing else.

use std::fs;

use crate::support::{Host, Ran, binary, eventually};

const BASE: &str = "FROM busybox:1.35 AS base\nCOPY tools /tools\n";

/// Creates a host whose build context has the programs that busybox lacks.
fn host_with_tools() -> Host {
    let host = Host::new();
    let tools = host.path("context/tools").display().to_string();
    let script = include_str!("build_layers/tools.sh");
    host.run("sh", &["-c", script, "sh", &tools]).succeeds();
    host
}

/// Builds `app:1`.
fn build(host: &Host, options: &str, dockerfile: &str) -> Ran {
    let (context, file) = (host.path("context"), host.path("Dockerfile"));
    fs::create_dir_all(&context).unwrap();
    fs::write(&file, dockerfile).unwrap();
    host.wharfie(&format!(
        "--progress plain image build -t app:1 {options} -f {} {}",
        file.display(),
        context.display()
    ))
}

/// Returns the output of a shell command in `app:1`.
fn output(host: &Host, line: &str) -> String {
    let mut words = Vec::from_iter("container run --rm --network none app:1 sh -c".split(' '));
    words.push(line);
    host.wharfie_with(&words).succeeds().stdout
}

fn in_context(host: &Host, line: &str) {
    let context = host.path("context");
    let line = format!("set -e; mkdir -p {0}; cd {0}; {line}", context.display());
    host.shell(&line).succeeds();
}

#[track_caller]
fn assert_same_lines(place: &str, actual: &str, expected: &str) {
    let only_in = |one: &str, other: &str| {
        let lines = one
            .lines()
            .filter(|line| !other.contains(&format!("{line}\n")));
        Vec::from_iter(lines).join("\n")
    };
    let (missing, extra) = (only_in(expected, actual), only_in(actual, expected));
    assert!(
        actual == expected,
        "{place}\nmissing:\n{missing}\nextra:\n{extra}"
    );
}

/// The step's own view of its files is the reference, since no optimization has touched it.
#[test]
fn every_change_to_every_file_type_reaches_the_image_other_nodes_and_copies() {
    let (host, other) = (host_with_tools(), Host::new());
    let script = include_str!("build_layers/files.sh");
    fs::write(host.path("context/tools/files.sh"), script).unwrap();
    let changed = format!(
        "{BASE}RUN mkdir /t && sh /tools/files.sh make\n\
         RUN sh /tools/files.sh change && sh /tools/files.sh describe >/seen\n"
    );
    build(&host, "", &changed).succeeds();
    let (seen, describe) = (output(&host, "cat /seen"), "sh /tools/files.sh describe");
    assert!(seen.contains("security.capability"), "{seen}");
    assert_same_lines("the image", &output(&host, describe), &seen);

    let archive = host.path("app.tar").display().to_string();
    host.wharfie(&format!("image save -o {archive} app:1"))
        .succeeds();
    other
        .wharfie(&format!("image load -i {archive}"))
        .succeeds();
    assert_same_lines("another node", &output(&other, describe), &seen);

    // A copy into an empty directory bypasses the overlay.
    let describe = format!("rm -f /t/other; {describe} seconds");
    let source = output(&host, &describe);
    for before in ["", "RUN mkdir /t && touch /t/other\n"] {
        let copied = "COPY tools /tools\nCOPY --from=base /t /t\n";
        let dockerfile = format!("{changed}FROM busybox:1.35\n{before}{copied}");
        build(&host, "", &dockerfile).succeeds();
        assert_same_lines(&dockerfile, &output(&host, &describe), &source);
    }
}

#[test]
fn etc_keeps_the_owner_and_mode_that_a_step_gave_it() {
    let host = Host::new();
    let dockerfile = "FROM busybox:1.35\nRUN chmod 775 /etc && chgrp 7 /etc\nRUN touch /etc/new\n";
    build(&host, "", dockerfile).succeeds();
    assert_eq!(output(&host, "stat -c %a:%g /etc"), "775:7\n");
}

#[test]
fn a_step_sees_etc_as_the_previous_step_left_it() {
    let host = Host::new();
    let dockerfile = "FROM busybox:1.35\nRUN echo one >/etc/hostname && touch -d @5 /etc\n\
                      RUN echo two >>/etc/hostname\nRUN (cat /etc/hostname; stat -c %Y /etc) >/seen\n";
    build(&host, "", dockerfile).succeeds();
    assert_eq!(output(&host, "cat /seen"), "one\ntwo\n5\n");
}

#[test]
fn a_copy_runs_again_when_any_copied_property_changes() {
    let host = host_with_tools();
    let show = "cd /to; /tools/getfattr -d -m '^(user|system|security.capability)' *; stat -c %h a";
    let mut seen = Vec::new();
    for change in [
        "true",
        "/tools/setcap cap_net_raw+ep a",
        "/tools/setfattr -n user.x -v 1 a",
        "/tools/setfattr -n user.x -v 1 d",
        "/tools/setfacl -d -m u:7:r d",
        "ln -f a b",
    ] {
        let dockerfile = format!(
            "{BASE}FROM base AS source\nRUN mkdir -p /from/d; cd /from; touch a b; {change}\n\
             FROM base\nCOPY --from=source /from /to\n"
        );
        build(&host, "", &dockerfile).succeeds();
        let shown = output(&host, show);
        assert!(!seen.contains(&shown), "`{change}` is lost: {shown}");
        seen.push(shown);
    }

    let dockerfile = format!("{BASE}COPY server /server\n");
    for (change, expected) in [
        ("echo 1 >server", ""),
        ("setcap cap_net_raw+ep server", "/server cap_net_raw=ep\n"),
        ("setcap -r server", ""),
    ] {
        in_context(&host, change);
        build(&host, "", &dockerfile).succeeds();
        assert_eq!(output(&host, "/tools/getcap /server"), expected);
    }
}

#[test]
fn no_cache_does_not_reuse_the_layer_of_workdir() {
    let host = Host::new();
    let dockerfile = "FROM busybox:1.35\nRUN --mount=type=secret,id=script sh /run/secrets/script\nWORKDIR /srv/app\n";
    let script = host.path("script");
    let options = format!("--no-cache --secret id=script,src={}", script.display());
    for text in [
        "mkdir -p /srv",
        "mkdir -p /srv/app; chown 7 /srv/app; chmod 700 /srv/app",
    ] {
        fs::write(&script, text).unwrap();
        build(&host, &options, dockerfile)
            .succeeds()
            .never_says("CACHED");
    }
    assert_eq!(output(&host, "stat -c %u:%a /srv/app"), "7:700\n");
}

#[test]
fn a_build_neither_deletes_nor_reads_host_files() {
    let host = Host::new();
    let scratch = host.path("scratch");
    fs::create_dir_all(scratch.join("directory")).unwrap();
    fs::write(scratch.join("file"), "").unwrap();
    in_context(&host, "touch f");
    let dockerfile = format!(
        "FROM busybox:1.35\n\
         RUN --mount=source=f,target=/m/file --mount=type=tmpfs,target=/m/directory mv /m /moved && ln -s {} /m\n\
         RUN --mount=type=tmpfs,target=/var/run/behind/link true\n",
        scratch.display()
    );
    build(&host, "", &dockerfile).succeeds();
    assert!(scratch.join("file").exists() && scratch.join("directory").exists());
    assert_eq!(output(&host, "ls /run"), "");

    fs::write(scratch.join("text"), "[marker").unwrap();
    let link = format!(
        "mkdir named; ln -s {}/text named/.dockerignore",
        scratch.display()
    );
    in_context(&host, &link);
    let named = format!(
        "--build-context named={}",
        host.path("context/named").display()
    );
    let built = build(&host, &named, "FROM scratch\nCOPY --from=named . /\n");
    built
        .fails_with(1)
        .says(".dockerignore")
        .never_says("marker");
}

#[test]
fn add_copies_a_pipe_and_unpacks_an_archive_in_the_oldest_format() {
    let host = Host::new();
    in_context(&host, "mkfifo p; echo old >f; tar --format=v7 -czf a.tgz f");
    build(&host, "", "FROM busybox:1.35\nADD a.tgz /d/\n").succeeds();
    assert_eq!(output(&host, "cat /d/f"), "old\n");
    build(&host, "", "FROM busybox:1.35\nADD p /p\n").succeeds();
    assert_eq!(output(&host, "stat -c %F /p"), "fifo\n");
}

/// Source: both builders of dockerd 20.10.
#[test]
fn a_directory_in_an_added_archive_replaces_a_link() {
    let host = Host::new();
    in_context(&host, "mkdir lib; echo new >lib/f; tar -cf a.tar lib");
    let steps = "RUN mkdir -p /o/usr/lib; ln -s usr/lib /o/lib\nADD a.tar /o/";
    build(&host, "", &format!("FROM busybox:1.35\n{steps}\n")).succeeds();
    assert_eq!(output(&host, "find /o -type f"), "/o/lib/f\n");
}

/// Source: the BuildKit in dockerd 20.10.
#[test]
fn a_file_in_an_added_archive_replaces_a_directory() {
    let host = Host::new();
    in_context(&host, "echo new >f; ln -s f l; tar -cf a.tar f l");
    let steps = "RUN mkdir -p /o/f/old /o/l\nADD a.tar /o/";
    build(&host, "", &format!("FROM busybox:1.35\n{steps}\n")).succeeds();
    assert_eq!(output(&host, "cat /o/l"), "new\n");
}

#[test]
fn new_directories_inherit_the_group_of_a_setgid_directory() {
    let host = Host::new();
    in_context(&host, "mkdir d; touch d/f");
    let dockerfile = "FROM busybox:1.35\nRUN mkdir /a; chgrp 7 /a; chmod 2775 /a\n\
                      WORKDIR /a/w\nCOPY d /a/n\nCOPY --chown=5:6 d /a/owned\n";
    build(&host, "", dockerfile).succeeds();
    let shown = output(&host, "stat -c %a:%g /a/w /a/n /a/owned");
    assert_eq!(shown, "2755:7\n2755:7\n2755:6\n");
}

#[test]
fn an_image_that_other_nodes_could_not_use_is_refused_with_the_reason() {
    let host = Host::new();
    let dockerfile = format!("FROM busybox:1.35\n{}", "RUN true\n".repeat(127));
    (build(&host, "", &dockerfile).fails_with(1))
        .says("128 layers, at most 127")
        .never_says("DONE");

    let stage = "FROM busybox:1.35 AS stage\nRUN touch /f /.wh.name\n";
    build(&host, "", stage).fails_with(1).says("/.wh.name");
    host.wharfie("image ls").succeeds().never_says("app");
    let copied = format!("{stage}FROM busybox:1.35\nCOPY --from=stage /f /f\n");
    build(&host, "", &copied).succeeds();
}

#[test]
fn a_secret_variable_is_not_written_to_disk() {
    let host = Host::new();
    let secret = host.path("secret");
    fs::write(&secret, "hush-marker").unwrap();
    // The step waits until the test has searched the disk.
    let dockerfile = "FROM busybox:1.35\nRUN --mount=type=secret,id=s,env=S --mount=type=cache,target=/c \
                      echo ${#S} >/length; touch /c/begun; for i in $(seq 1200); do [ -e /c/go ] && break; sleep 0.1; done\n";
    let options = format!("--secret id=s,src={}", secret.display());
    let data = host.path("data/build").display().to_string();
    let found = std::thread::scope(|scope| {
        scope.spawn(|| build(&host, &options, dockerfile).succeeds());
        let begun = eventually("the step has begun", || {
            let found = host.run("find", &[&data, "-name", "begun"]);
            let path = found.stdout.lines().next().map(std::path::PathBuf::from);
            path.ok_or(found.to_string())
        });
        let found = host.run("grep", &["-rl", "hush-marker", &data]);
        fs::write(begun.with_file_name("go"), "").unwrap();
        found
    });
    assert_eq!(found.stdout, "");
    assert_eq!(output(&host, "cat /length"), "11\n");
}

#[test]
fn other_users_cannot_enter_a_context_from_standard_input() {
    let host = Host::new();
    in_context(&host, "mkdir tmp");
    let temporary = host.path("context/tmp").display().to_string();
    // The Dockerfile arrives only after the directory has been inspected.
    let line = format!(
        "{{ for i in $(seq 600); do stat -c 'mode %a' {temporary}/.tmp* >&2 2>/dev/null && break; sleep 0.1; done; \
            echo 'FROM busybox:1.35'; }} | TMPDIR={temporary} {} image build -q -",
        binary()
    );
    host.shell(&line).succeeds().says("mode 700");
}

#[test]
fn a_service_is_built_after_the_service_that_builds_its_base_image() {
    let host = Host::new();
    for (version, command) in [("one", "build"), ("two", "build")] {
        in_context(&host, &format!("echo {version} >version"));
        let file = format!(
            r#"services:
  app: {{image: "app:1", build: {{context: {0}, dockerfile_inline: "FROM busybox:1.35\nCOPY --from=mybase /version /"}}}}
  base: {{image: mybase, build: {{context: {0}, dockerfile_inline: "FROM scratch\nCOPY version /"}}}}
"#,
            host.path("context").display()
        );
        host.compose("shop", &file, command).succeeds();
        assert_eq!(output(&host, "cat /version"), format!("{version}\n"));
    }
}

#[test]
fn add_reads_an_archive_to_its_end() {
    let host = Host::new();
    let dockerfile = "FROM busybox:1.35\nADD a.tgz /d/\n";
    // The padding of this 1 MiB record does not fit in a pipe.
    in_context(&host, "echo text >f; tar -b 2048 -c f | gzip >a.tgz");
    build(&host, "", dockerfile).succeeds();
    assert_eq!(output(&host, "cat /d/f"), "text\n");
    in_context(&host, "truncate -s -8 a.tgz; printf 12345678 >>a.tgz");
    build(&host, "", dockerfile).fails_with(1).says("checksum");
}

/// Source: BuildKit in dockerd 20.10.
#[test]
fn a_mounted_directory_of_the_context_has_its_mode() {
    let host = Host::new();
    let dockerfile = "FROM busybox:1.35\n\
        RUN --mount=source=d,target=/d --mount=target=/all stat -c %a /d /all >/modes\n";
    for mode in ["700", "2775"] {
        in_context(&host, &format!("mkdir -p d; chmod 700 .; chmod {mode} d"));
        build(&host, "", dockerfile).succeeds();
        assert_eq!(output(&host, "cat /modes"), format!("{mode}\n755\n"));
    }
}
