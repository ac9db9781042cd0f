//! Settings that would not protect the data as their author expects.

use super::{shown, web};

#[test]
fn a_volume_setting_without_its_effect_is_an_error() {
    let nfs = "driver_opts: {type: nfs, device: ':/'},";
    for (attributes, settings, expected) in [
        ("", "backup: true", "has no interval"),
        ("", "backup: {every: 0s}", "at least `1s`"),
        ("", "backup: {every: 1h, keep: 3}", "must list what to keep"),
        ("", "backup: {every: 1h, keep: {daily: 0}}", "at least 1"),
        (
            "",
            "backup: {every: 1h, keep: {days: 7}}",
            "no setting `days`",
        ),
        ("", "shared: true", "needs a directory"),
        ("", "snapshot: true", "must be `before-update`"),
        ("external: true,", "snapshot: before-update", "external"),
        (
            "driver: rclone,",
            "snapshot: before-update",
            "does not apply",
        ),
        (nfs, "shared: false", "always shared"),
        (nfs, "backup: {every: 1h}", "does not apply"),
    ] {
        let text = shown(&format!(
            "services: {{db: {{image: x, volumes: ['data:/data']}}}}\nvolumes: {{data: {{{attributes} x-wharfie: {{{settings}}}}}}}\n"
        ));
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_service_setting_without_its_effect_is_an_error() {
    for (line, expected) in [
        ("x-wharfie: {on_node_loss: move}", "must be `wait`"),
        (
            "volumes: [{type: tmpfs, target: /a, x-wharfie: {shared: true}}]",
            "only to bind mounts",
        ),
        (
            "volumes: [{type: bind, source: /a, target: /a, x-wharfie: {shared: true}}, '/a/b:/b']",
            "this one does not",
        ),
    ] {
        assert!(web(line).contains(expected), "{}", web(line));
    }
}
