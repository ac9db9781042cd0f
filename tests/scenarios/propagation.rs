//! Mount propagation on a host whose mounts are shared, as under systemd: the host's mount table stays as it is.

use crate::support::Host;
use crate::support::machine::Part;

/// Creates a host with `share/` (on the file system of the data root), and a tmpfs on `share/disk`.
fn host_with_share() -> (Host, String) {
    let mut host = Host::bare();
    let share = host.path("share").display().to_string();
    host.shell(&format!(
        "mkdir -p {share}/disk {share}/fuse && mount -t tmpfs disk {share}/disk"
    ))
    .succeeds();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    (host, share)
}

fn mount_table(host: &Host) -> String {
    host.shell("cut -d ' ' -f 5,7 /proc/self/mountinfo")
        .succeeds()
        .stdout
}

fn run(host: &Host, options: &str, script: &str) -> crate::support::Ran {
    let mut args = vec!["container", "run", "--rm", "--network", "none"];
    args.extend(options.split_whitespace());
    args.extend(["busybox:1.35", "sh", "-c", script]);
    host.wharfie_with(&args)
}

#[test]
fn no_propagation_mode_changes_the_mounts_of_the_host() {
    let (host, share) = host_with_share();
    let before = mount_table(&host);
    let modes = [
        "shared", "rshared", "slave", "rslave", "private", "rprivate",
    ];
    let plain = modes.map(|mode| format!("-v {share}:/m:{mode}"));
    let nested = [
        "-v /:/host:rshared".to_owned(),
        format!("-v {share}:/m:rshared --tmpfs /m/fuse"),
        format!("-v {share}:/m:rshared --tmpfs /m/disk/cache"),
        format!("-v {share}:/m:rshared -v {share}/disk:/m/fuse:rshared"),
        // The engine mounts /etc/hosts, and masks /sys/firmware.
        format!("-v {share}:/etc:rshared"),
        "-v /sys:/sys:rshared".to_owned(),
    ];
    for options in plain.iter().chain(&nested) {
        run(&host, options, "true").succeeds();
        assert_eq!(mount_table(&host), before, "{options}");
    }
}

#[test]
fn a_shared_bind_mount_passes_mounts_in_both_directions() {
    let (host, share) = host_with_share();
    let file = format!(
        "services:
  fuse:
    image: busybox:1.35
    init: true
    privileged: true
    command: sleep 600
    volumes: ['{share}:/m:rshared']
    tmpfs: [/m/own]
"
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    for directory in ["fuse", "disk/fuse"] {
        let mount = |path: &str, text: &str| {
            format!("mkdir -p {path} && mount -t tmpfs x {path} && echo {text} > {path}/file")
        };
        let (inside, outside) = (format!("/m/{directory}"), format!("{share}/{directory}"));
        host.may_change(Part::Mounts, &outside);
        host.exec("app", "fuse", &mount(&inside, "container"))
            .succeeds();
        host.shell(&format!("cat {outside}/file && umount {outside}"))
            .succeeds()
            .says("container");
        host.shell(&mount(&outside, "host")).succeeds();
        host.exec(
            "app",
            "fuse",
            &format!("cat {inside}/file && umount {inside}"),
        )
        .succeeds()
        .says("host");
    }
    assert!(!mount_table(&host).contains("/own"));
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();

    host.shell(&format!("mount --make-private {share}/disk"))
        .succeeds();
    run(&host, &format!("-v {share}/disk:/m:rshared"), "true")
        .fails_with(125)
        .says("it is not on a shared mount");
}

#[test]
fn removing_a_bind_volume_keeps_what_the_host_has_mounted_below_its_device() {
    let (host, share) = host_with_share();
    let file = format!(
        "services:
  app: {{image: 'busybox:1.35', init: true, command: sleep 600, volumes: ['media:/media']}}
volumes:
  media: {{driver_opts: {{type: none, o: bind, device: '{share}'}}}}
"
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    host.shell(&format!("mount -t tmpfs usb {share}/fuse"))
        .succeeds();
    host.compose("app", &file, "down -v").succeeds();
    host.leaves_nothing();
    host.shell(&format!("mountpoint {share}/fuse")).succeeds();
}
