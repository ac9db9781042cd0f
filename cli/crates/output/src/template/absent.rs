//! Fields that Docker's clients see on an API object even though its JSON lacks them.
//!
//! | template | reason |
//! |---|---|
//! | `{{if .State.Health}}` | the API omits empty fields |
//! | `{{.ID}}`, `{{.HostConfig.NanoCPUs}}` | some Go names are capitalized differently from the JSON names |
//! | `{{if .Config.Labels.none}}` | a map may have any key |
//!
//! Source: moby `api/types`, version 1.44.

use serde_json::{Map, Value, json};

/// Maps with user-defined keys.
const TEXT_MAPS: [&str; 9] = [
    "Annotations",
    "Data",
    "DriverOpts",
    "Labels",
    "Networks",
    "Options",
    "StorageOpt",
    "Sysctls",
    "Tmpfs",
];

pub(super) fn is_text_map(name: &str) -> bool {
    TEXT_MAPS.contains(&name)
}

/// Adds a field with its zero value to the objects that may have it. Returns `false` if there are
/// none, which means that the field is misspelled.
pub(super) fn add(row: &mut Value, field: &str) -> bool {
    insert(row, "", field, field_of_object) || insert(row, "", field, entry_of_map)
}

/// A function that returns the value of a missing field, given the object's name.
type ValueOf = fn(&str, &Map<String, Value>, &str) -> Option<Value>;

fn insert(value: &mut Value, name: &str, field: &str, value_of: ValueOf) -> bool {
    match value {
        Value::Array(items) => {
            let mut is_known = false;
            for item in items {
                is_known |= insert(item, name, field, value_of);
            }
            is_known
        }
        Value::Object(fields) => {
            let is_present = fields.contains_key(field);
            let own = (!is_present)
                .then(|| value_of(name, fields, field))
                .flatten();
            let mut is_known = own.is_some();
            for (name, inner) in fields.iter_mut() {
                is_known |= insert(inner, name, field, value_of);
            }
            fields.extend(own.map(|own| (field.to_owned(), own)));
            is_known
        }
        _ => false,
    }
}

fn field_of_object(object: &str, fields: &Map<String, Value>, field: &str) -> Option<Value> {
    // Go's fields begin with a capital letter.
    if is_text_map(object) || !field.starts_with(|first: char| first.is_ascii_uppercase()) {
        return None;
    }
    let mut others = fields.iter();
    let same = others.find(|(name, _)| name.eq_ignore_ascii_case(field));
    let same = same.map(|(_, value)| value.clone());
    same.or_else(|| empty_fields(object, fields).get(field).cloned())
}

fn entry_of_map(object: &str, _: &Map<String, Value>, _: &str) -> Option<Value> {
    is_text_map(object).then_some(Value::Null)
}

/// Returns the fields that the API omits when empty, for the object with this name in the API.
/// Volumes and networks are recognized by a field that is unique to them.
fn empty_fields(object: &str, fields: &Map<String, Value>) -> Value {
    match object {
        "" if fields.contains_key("Mountpoint") => {
            json!({ "ClusterVolume": null, "Status": {}, "UsageData": null })
        }
        "" if fields.contains_key("IPAM") => json!({ "Peers": [], "Services": {} }),
        // Fields of containers, images and nodes.
        "" => json!({
            "ImageManifestDescriptor": null, "ManagerStatus": null, "OsVersion": "",
            "SizeRootFs": null, "SizeRw": null, "Variant": "",
        }),
        "State" => json!({ "Health": null }),
        // Fields of a container or an image, and of a network's subnets.
        "Config" => json!({
            "ArgsEscaped": false, "AuxiliaryAddresses": {}, "ExposedPorts": {}, "Healthcheck": null,
            "IPRange": "", "MacAddress": "", "NetworkDisabled": false, "Shell": null,
            "StopSignal": "", "StopTimeout": null,
        }),
        "Healthcheck" => json!({
            "Interval": 0, "Retries": 0, "StartInterval": 0, "StartPeriod": 0, "Timeout": 0,
        }),
        "HostConfig" => json!({
            "Annotations": {}, "Init": null, "Mounts": [], "StorageOpt": {}, "Sysctls": {},
            "Tmpfs": {},
        }),
        "IPAMConfig" => json!({ "IPv4Address": "", "IPv6Address": "", "LinkLocalIPs": [] }),
        "Mounts" => json!({
            "BindOptions": null, "Driver": "", "Name": "", "ReadOnly": false, "Source": "",
            "TmpfsOptions": null, "VolumeOptions": null,
        }),
        // Fields of a node.
        "Spec" => json!({ "Name": "" }),
        "TLSInfo" => json!({ "CertIssuerPublicKey": "", "CertIssuerSubject": "", "TrustRoot": "" }),
        _ => Value::Null,
    }
}
