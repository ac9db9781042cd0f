use std::fs;

use super::CdiRegistry;

/// Reads a directory with three files, one of them broken. Checks the merged edits, or the error.
#[track_caller]
fn check(names: &[&str], expected: &str) {
    let directory = tempfile::tempdir().unwrap();
    let json = r#"{
        "cdiVersion": "0.6.0", "kind": "vendor.com/net",
        "devices": [{"name": "a", "containerEdits": {
            "deviceNodes": [{"path": "/dev/vendor0", "hostPath": "/dev/null", "permissions": "r"}],
            "env": ["A=1"]}}],
        "containerEdits": {"env": ["ALL=1"], "additionalGIDs": [44],
            "mounts": [{"hostPath": "/lib", "containerPath": "/vendor", "options": ["ro", "bind"]}]}}"#;
    let yaml = "
kind: other.com/gpu
devices:
  - name: '0'
    containerEdits:
      hooks: [{hookName: createContainer, path: /bin/hook, args: [hook, links]}]
  - name: 'late'
    containerEdits:
      hooks: [{hookName: poststop, path: /bin/hook, args: [hook]}]
  - {name: '1', containerEdits: {env: [B=1]}}
";
    fs::write(directory.path().join("vendor.json"), json).unwrap();
    fs::write(directory.path().join("other.yaml"), yaml).unwrap();
    fs::write(directory.path().join("broken.json"), "{").unwrap();
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let result = match CdiRegistry::read(&[directory.path()]).edits(&names) {
        Err(error) => error.to_string(),
        Ok(edits) => {
            let nodes = (edits.device_nodes.iter())
                .map(|node| format!("{}<{} {}", node.path, node.host_path, node.permissions));
            let mounts = (edits.mounts.iter())
                .map(|mount| format!("{}<{}", mount.container_path, mount.host_path));
            let gids = edits.additional_gids.iter().map(u32::to_string);
            let hooks = edits.hooks.iter().map(|hook| hook.args.join(" "));
            let all = (edits.env.iter().cloned())
                .chain(nodes)
                .chain(mounts)
                .chain(gids)
                .chain(hooks);
            all.collect::<Vec<_>>().join(", ")
        }
    };
    assert_eq!(result, expected);
}

#[test]
fn the_edits_of_a_device_and_of_its_file_are_merged() {
    check(
        &["vendor.com/net=a"],
        "ALL=1, A=1, /dev/vendor0</dev/null r, /vendor</lib, 44",
    );
    check(&["other.com/gpu=1", "other.com/gpu=1"], "B=1");
    check(&["other.com/gpu=0"], "hook links");
}

#[test]
fn errors_name_the_device() {
    check(
        &["vendor.com/net=b"],
        "there is no device `vendor.com/net=b` on this host",
    );
    check(
        &["other.com/gpu=late"],
        "device `other.com/gpu=late` needs the hook /bin/hook (poststop), but only createContainer hooks are supported",
    );
    check(
        &["null"],
        "`null` is not a CDI device name such as `vendor.com/class=name`",
    );
}
