//! Volumes, binds, secrets and configs, as containers see them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::support::Host;

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";

fn web(more: &str) -> String {
    format!("services:\n  web:\n{SLEEP}{more}")
}

#[test]
fn a_new_volume_is_filled_from_the_image_and_keeps_what_is_written() {
    let host = Host::new();
    let service = "    volumes: [\"data:/var/www\", \"own:/own-{{.Task.Slot}}\"]\n    environment: {WHO: '{{.Task.Name}}', TEXT: '{{ .Values.x }}'}\n";
    let volumes = "volumes: {data: , own: {name: 'own-{{.Task.Slot}}'}}\n";
    let file = web(&format!("{service}{volumes}"));
    host.import_with(
        "filled",
        &[("var/www/page", "33:33 750", "from the image\n")],
    );
    let file = file.replace("busybox:1.35", "filled");
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(
        host.exec("app", "web", "cat /var/www/page; stat -c %a:%u /var/www")
            .stdout,
        "from the image\n750:33\n"
    );
    let own = host.exec("app", "web", "echo \"$WHO $TEXT\" /own-*");
    assert_eq!(own.stdout, "app-web-1 {{ .Values.x }} /own-1\n");
    assert_eq!(host.wharfie("volume ls -q").stdout, "app_data\nown-1\n");
    host.exec("app", "web", "echo written > /var/www/page")
        .succeeds();
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(
        host.exec("app", "web", "cat /var/www/page").stdout,
        "written\n"
    );
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
}

#[test]
fn an_anonymous_volume_follows_a_recreated_container_and_is_removed_with_it() {
    let host = Host::new();
    // Docker mounts it at `/own`.
    host.import("busybox", "box:1", &["--change", "VOLUME own"]);
    let file = |value: &str| {
        let more = format!("    volumes: [/data]\n    environment: {{VALUE: {value}}}\n");
        web(&more).replace("busybox:1.35", "box:1")
    };
    host.compose("app", &file("a"), "up -d").succeeds();
    host.exec("app", "web", "echo kept > /data/file; echo too > /own/file")
        .succeeds();
    host.compose("app", &file("b"), "up -d").succeeds();
    let look = "cat /data/file /own/file";
    assert_eq!(host.exec("app", "web", look).stdout, "kept\ntoo\n");
    host.compose("app", &file("b"), "up -d --force-recreate -V")
        .succeeds();
    host.exec("app", "web", "cat /data/file").fails_with(1);
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
    host.leaves_nothing();
}

#[test]
fn missing_bind_sources_are_created_or_rejected_as_in_compose() {
    let host = Host::new();
    let file = web("    volumes: [\"./new:/new\", \"./given:/given:ro\"]\n");
    let folder = host.project("app", &file).parent().unwrap().join("given");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("file"), "given\n").unwrap();
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(
        host.exec("app", "web", "echo made > /new/file; cat /given/file")
            .stdout,
        "given\n"
    );
    assert_eq!(
        fs::read_to_string(host.path("app/new/file")).unwrap(),
        "made\n"
    );
    host.exec("app", "web", "echo no > /given/file")
        .fails_with(1)
        .says("Read-only");
    let strict = web(
        "    volumes: [{type: bind, source: ./missing, target: /x, bind: {create_host_path: false}}]\n",
    );
    let ran = host.compose("app", &strict, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("missing");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn secrets_and_configs_are_in_memory_files_with_the_requested_owner_and_mode() {
    let host = Host::new();
    let file = web(
        "    secrets: [plain, {source: own, target: mine, uid: \"33\", gid: \"34\", mode: 0440}]
    configs: [{source: text, target: /etc/app.conf}]
secrets: {plain: {file: ./secret.txt}, own: {environment: OWN}}
configs: {text: {content: \"port = 80\"}}
",
    );
    let folder = host.project("app", &file).parent().unwrap().to_owned();
    fs::write(folder.join("secret.txt"), "hush").unwrap();
    fs::set_permissions(folder.join("secret.txt"), fs::Permissions::from_mode(0o600)).unwrap();
    let ran = host
        .command(crate::support::binary())
        .args([
            "-f",
            folder.join("compose.yaml").to_str().unwrap(),
            "up",
            "-d",
        ])
        .env("OWN", "mine")
        .output()
        .unwrap();
    assert!(
        ran.status.success(),
        "{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    let look = "cat /run/secrets/plain /run/secrets/mine /etc/app.conf; echo; stat -c %a:%u:%g /run/secrets/plain /run/secrets/mine; grep -c 'run/secrets.*tmpfs' /proc/mounts";
    assert_eq!(
        host.exec("app", "web", look).stdout,
        "hushmineport = 80\n444:0:0\n440:33:34\n2\n"
    );
    host.exec("app", "web", "echo x > /run/secrets/plain")
        .fails_with(1);
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_tmpfs_has_the_requested_size_and_mode() {
    let host = Host::new();
    let file = web(
        "    tmpfs: [\"/scratch:size=1m,mode=700\"]\n    shm_size: 3m\n    volumes: [{type: tmpfs, target: /other, tmpfs: {size: 2m}}]\n",
    );
    host.compose("app", &file, "up -d").succeeds();
    let look = "df -k /scratch /other /dev/shm | awk 'NR>1{print $2}'; stat -c %a /scratch";
    assert_eq!(
        host.exec("app", "web", look).stdout,
        "1024\n2048\n3072\n700\n"
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn the_hosts_system_directories_can_be_watched_from_a_container() {
    let host = Host::new();
    let file = web(
        "    volumes: [\"/:/rootfs:ro\", \"/sys:/sys:ro\", \"/dev:/dev\", \"/proc/meminfo:/proc/meminfo:ro\"]\n    tmpfs: [/etc]\n",
    );
    host.compose("app", &file, "up -d").succeeds();
    let look = "ls /sys/class/net /sys/fs/cgroup >/dev/null && ls /dev/full && head -c 8 /proc/meminfo; echo; stat -c %a /etc";
    assert_eq!(
        host.exec("app", "web", look).stdout,
        "/dev/full\nMemTotal\n755\n"
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn up_reports_common_beginner_mistakes() {
    let host = Host::new();
    let file = format!(
        "services:
  file:
{SLEEP}    volumes: [\"./missing.conf:/etc/passwd\"]
  folder:
{SLEEP}    volumes: [\"./entry.sh:/bin\"]
  windows:
{SLEEP}    entrypoint: /entry.sh
    volumes: [\"./entry.sh:/entry.sh\"]
"
    );
    let folder = host.project("app", &file).parent().unwrap().to_owned();
    let script = folder.join("entry.sh");
    fs::write(&script, "#!/bin/sh\r\necho hello\r\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    for (service, said) in [
        (
            "file",
            "missing.conf does not exist, and /etc/passwd is a file in the image",
        ),
        (
            "folder",
            "entry.sh is a file, but /bin is a directory in the image",
        ),
        ("windows", "the file has Windows line endings"),
    ] {
        let ran = host.compose("app", &file, &format!("up -d {service}"));
        assert!(ran.code != 0, "{ran}");
        ran.says(said);
    }
    assert!(!folder.join("missing.conf").exists());
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn restart_warns_that_it_does_not_apply_an_edited_secret() {
    const FILE: &str = "\
services:
  web: {image: 'busybox:1.35', command: sleep 1000000, init: true, secrets: [key]}
secrets:
  key: {file: key}
";
    let host = Host::new();
    let key = host.project("app", FILE).with_file_name("key");
    let run = |command| host.compose("app", FILE, command);
    std::fs::write(&key, "old").unwrap();
    run("up -d").succeeds();
    run("restart").succeeds().never_says("have changed");
    std::fs::write(&key, "new").unwrap();
    run("restart").succeeds().says("Run `wharfie up -d web`");
    std::fs::remove_file(&key).unwrap();
    run("restart").succeeds();
    run("down").succeeds();
    host.leaves_nothing();
}

/// Docker Compose 5.5.1 keeps the second container instead.
#[test]
fn a_scale_down_warns_if_it_gives_up_data_to_fill_a_gap() {
    const FILE: &str = "\
services:
  web: {image: 'busybox:1.35', command: sleep 1000000, init: true, volumes: [/data]}
";
    let host = Host::new();
    let run = |command| host.compose("app", FILE, command);
    run("up -d --scale web=3").succeeds();
    run("scale web=2").succeeds().never_says("given up");
    host.wharfie("container rm -f app-web-1").succeeds();
    run("up -d")
        .succeeds()
        .says("anonymous volumes of app-web-2 is given up");
    run("down -v").succeeds();
}
