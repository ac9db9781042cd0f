//! The attributes in which two definitions of a service differ, by their names in Compose files.
//!
//! Lists are compared as sets of their elements: an added port is one difference, not a shift of all others.
//! Every serialized field is compared, so a new field is reported under its own name by default.
//! Values that look like credentials are not shown, since plans end up in the logs of CI jobs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wharfie_model::container::{
    Mount, MountSource, NetworkAttachment, NetworkMode, PublishMode, PublishedPort,
};
use wharfie_model::http_route::HttpRoute;
use wharfie_model::image::ImagePin;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::variables::Mask;

use super::credentials::Credentials;
use crate::state::State;

/// One attribute, or one element of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Difference {
    /// For example `environment.LEVEL`.
    pub attribute: String,
    /// The previous value; `None` if it was not set, or for a new element.
    pub before: Option<String>,
    pub after: Option<String>,
}

/// A field of a definition. An absent field has null values.
#[derive(Default)]
struct Field {
    /// The value that decides whether the field has changed.
    exact: Value,
    /// The value for users, which may omit details.
    shown: Value,
}

/// Returns what hides the stored variables of a service's stack.
pub(super) fn mask_of(state: &State, service: &Service) -> Mask {
    let stored = service
        .stack
        .as_ref()
        .and_then(|it| state.variables.get(it));
    Mask::new(stored.into_iter().flat_map(|it| it.all()))
}

/// Returns the differences between two definitions of a service, sorted by attribute.
pub fn differences(before: &ServiceSpec, after: &ServiceSpec, stored: &Mask) -> Vec<Difference> {
    let (mut before, mut after) = (fields(before), fields(after));
    let mut credentials = Credentials::new(stored);
    for (name, field) in before.iter_mut().chain(&mut after) {
        // `ps` shows the image to everybody.
        if name != "image" {
            credentials.hide(&mut field.shown);
        }
    }
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let absent = Field::default();
    let mut differences = Vec::new();
    for name in names {
        let old = before.get(name).unwrap_or(&absent);
        let new = after.get(name).unwrap_or(&absent);
        if old.exact == new.exact {
            continue;
        }
        let details = compare(name, &old.shown, &new.shown);
        if details.is_empty() {
            let whole =
                |value: &Value| (old.shown != new.shown && !value.is_null()).then(|| text(value));
            differences.push(Difference {
                attribute: name.clone(),
                before: whole(&old.shown),
                after: whole(&new.shown),
            });
        }
        differences.extend(details);
    }
    differences.sort_by(|one, other| one.attribute.cmp(&other.attribute));
    differences
}

/// Compares the nested attributes and the elements of two values.
fn compare(name: &str, old: &Value, new: &Value) -> Vec<Difference> {
    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    flatten(name, old, &mut before);
    flatten(name, new, &mut after);
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let none = Vec::new();
    let mut differences = Vec::new();
    for name in names {
        let old = before.get(name).unwrap_or(&none);
        let new = after.get(name).unwrap_or(&none);
        if old == new {
            continue;
        }
        let old_set: BTreeSet<&String> = old.iter().collect();
        let new_set: BTreeSet<&String> = new.iter().collect();
        let removed: Vec<&String> = old_set.difference(&new_set).copied().collect();
        let added: Vec<&String> = new_set.difference(&old_set).copied().collect();
        let difference = |before: Option<&String>, after: Option<&String>| Difference {
            attribute: name.clone(),
            before: before.cloned(),
            after: after.cloned(),
        };
        match (removed.as_slice(), added.as_slice()) {
            // The elements are in another order, or one is repeated.
            ([], []) => {
                differences.push(difference(Some(&old.join(", ")), Some(&new.join(", "))));
            }
            ([removed], [added]) => differences.push(difference(Some(removed), Some(added))),
            (removed, added) => {
                differences.extend(removed.iter().map(|value| difference(Some(value), None)));
                differences.extend(added.iter().map(|value| difference(None, Some(value))));
            }
        }
    }
    differences
}

/// Returns all fields of a definition, by attribute.
fn fields(spec: &ServiceSpec) -> BTreeMap<String, Field> {
    let mut fields = BTreeMap::new();
    let mut add = |name: &str, exact: Value, shown: Option<Value>| {
        let shown = shown.unwrap_or_else(|| exact.clone());
        fields.insert(name.to_owned(), Field { exact, shown });
    };
    let container = spec.container.with_current_names();
    for (field, value) in object(&*container) {
        match field.as_str() {
            // The same content can have several ids and names, so only the digests count.
            "pin" => {
                let digest = container.pin.as_ref().map_or(Value::Null, image_digest);
                add("image digest", digest, None);
            }
            "mount_pins" => {
                for (image, pin) in &container.mount_pins {
                    add(&format!("image digest of {image}"), image_digest(pin), None);
                }
            }
            "bind_copies" => {
                for (path, copy) in &container.bind_copies {
                    let content = copy.digest().unwrap_or("too large for other nodes");
                    add(&format!("content of {path}"), content.into(), None);
                }
            }
            "requested" => add("Engine API request", value, Some(Value::Null)),
            "environment" => {
                let variables = container.environment.iter().map(|(name, value)| {
                    (
                        name.clone(),
                        Value::from(value.as_deref().unwrap_or("(unset)")),
                    )
                });
                add(
                    "environment",
                    value,
                    Some(Value::Object(variables.collect())),
                );
            }
            "mounts" => {
                let mounts = container.mounts.iter().map(mount).collect();
                add("volumes", value, Some(Value::Array(mounts)));
            }
            "ports" => {
                let ports = container.ports.iter().map(port).collect();
                add("ports", value, Some(Value::Array(ports)));
            }
            "network" => match network_mode(&container.network) {
                Some(mode) => add("network_mode", mode.into(), None),
                None => {
                    let networks = container.requested_networks().iter().map(attachment);
                    add("networks", value, Some(networks.collect()));
                }
            },
            name => add(name, value, None),
        }
    }
    for (field, value) in object(spec) {
        match field.as_str() {
            // The author changes only together with the containers.
            "container" | "author" => {}
            "mode" => match spec.mode {
                ServiceMode::Replicated { replicas } => {
                    add("deploy.replicas", replicas.into(), None)
                }
                _ => add("deploy.mode", value, None),
            },
            "update" | "rollback" => add(&format!("deploy.{field}_config"), value, None),
            "placement" | "endpoint_mode" | "labels" => {
                add(&format!("deploy.{field}"), value, None)
            }
            "node_limit" => add("allowed nodes", value, None),
            "policy" => add("x-wharfie", value, None),
            "content_digest" => add("content of secrets and configs", value, Some(Value::Null)),
            "routes" => {
                let routes = spec.routes.iter().map(HttpRoute::to_string);
                let routes = routes.map(Value::String).collect();
                add("x-wharfie.ingress", value, Some(Value::Array(routes)));
            }
            "schedule" => {
                let mut times = object(&value);
                for name in ["overlap", "missed"] {
                    let setting = times.remove(name).unwrap_or_default();
                    add(&format!("x-wharfie.{name}"), setting, None);
                }
                let shown = (spec.schedule.as_ref()).map(|it| Value::String(it.to_string()));
                add("x-wharfie.schedule", Value::Object(times), shown);
            }
            name => add(name, value, None),
        }
    }
    fields
}

fn image_digest(pin: &ImagePin) -> Value {
    pin.digest.as_ref().unwrap_or(&pin.id).as_str().into()
}

fn network_mode(network: &NetworkMode) -> Option<String> {
    match network {
        NetworkMode::Attached(_) => None,
        NetworkMode::None => Some("none".to_owned()),
        NetworkMode::Host => Some("host".to_owned()),
        NetworkMode::Container(name) => Some(format!("container:{name}")),
        NetworkMode::Service(name) => Some(format!("service:{name}")),
    }
}

/// Formats a network with the options that are not the default: `shop_back (aliases: db, sql)`.
fn attachment(attachment: &NetworkAttachment) -> Value {
    let defaults = object(&NetworkAttachment::default());
    let mut shown = attachment.network.clone();
    for (name, value) in object(attachment) {
        if name != "network" && defaults.get(&name) != Some(&value) {
            let values = value
                .as_array()
                .map_or(std::slice::from_ref(&value), Vec::as_slice);
            let values: Vec<String> = values.iter().map(text).collect();
            shown += &format!(" ({name}: {})", values.join(", "));
        }
    }
    shown.into()
}

fn port(port: &PublishedPort) -> Value {
    let mode = match port.mode {
        PublishMode::Ingress => "",
        PublishMode::Host => " (mode: host)",
    };
    let mut shown = format!("{}{mode}", port.key());
    if let Some(networks) = port.source_ranges.networks() {
        let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
        shown += &format!(" (source_ranges: {})", networks.join(", "));
    }
    shown.into()
}

fn object(value: &impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(value) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) | Err(_) => Map::new(),
    }
}

/// Formats a mount in Compose short syntax, with the options that are not the default:
/// `data:/var/lib/data:ro (subpath: db)`.
fn mount(mount: &Mount) -> Value {
    let source = match &mount.source {
        MountSource::Volume { name, .. } => format!("{name}:"),
        MountSource::Bind { path, .. } => format!("{path}:"),
        MountSource::Image { image, .. } => format!("image {image}:"),
        MountSource::Tmpfs { .. } => "tmpfs:".to_owned(),
        MountSource::Anonymous { .. } => String::new(),
    };
    let mode = if mount.read_only { ":ro" } else { "" };
    let mut shown = format!("{source}{}{mode}", mount.target);
    // The source is serialized as one object, under the name of its kind.
    let kinds = object(&mount.source);
    for (name, value) in kinds.values().flat_map(object) {
        let is_omitted = match name.as_str() {
            "name" | "path" | "image" => true,
            "create" | "recursive" => value.as_bool() == Some(true),
            _ => {
                value.is_null()
                    || value.as_bool() == Some(false)
                    || value.as_array().is_some_and(Vec::is_empty)
            }
        };
        if !is_omitted {
            shown += &format!(" ({name}: {})", text(&value));
        }
    }
    shown.into()
}

fn flatten(name: &str, value: &Value, attributes: &mut BTreeMap<String, Vec<String>>) {
    let mut add = |text: String| attributes.entry(name.to_owned()).or_default().push(text);
    match value {
        Value::Null => {}
        Value::Object(fields) => match duration(fields) {
            Some(duration) => add(duration),
            None => {
                for (field, value) in fields {
                    flatten(&format!("{name}.{field}"), value, attributes);
                }
            }
        },
        Value::Array(elements) => elements.iter().map(text).for_each(add),
        value => add(text(value)),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

/// Formats a duration, which serde serializes as seconds and nanoseconds.
fn duration(fields: &Map<String, Value>) -> Option<String> {
    let (seconds, nanos) = (
        fields.get("secs")?.as_u64()?,
        fields.get("nanos")?.as_u64()?,
    );
    Some(match nanos / 1_000_000 {
        0 => format!("{seconds}s"),
        millis => format!("{seconds}.{millis:03}s"),
    })
}
