//! Reduces what an engine reports about a container to the settings that require a new container.
//!
//! If two of dockerd's containers have the same definition, it was needless to replace one with the
//! other. Definitions are never compared between engines.

use serde_json::{Value, json};

use crate::probe::without_ids;

pub(super) fn of(described: &Value) -> String {
    let (mut config, mut host) = (described["Config"].clone(), described["HostConfig"].clone());
    let labels = config["Labels"].as_object_mut().unwrap();
    labels.retain(|key, _| !key.starts_with("com.docker.compose."));
    // An engine can change this in place.
    host["RestartPolicy"].take();
    host["Init"] = (host["Init"] == true).into();
    // How a volume is requested depends on whether it is inherited. `Mounts` has the result.
    config["Volumes"].take();
    host["Binds"].take();
    let mut tmpfs = items(&host["Mounts"].take());
    tmpfs.retain(|mount| mount.contains("tmpfs"));
    // Docker Compose builds these lists from maps, in random order.
    config["Env"] = items(&config["Env"]).into();
    for key in ["Ulimits", "ExtraHosts"] {
        host[key] = items(&host[key]).into();
    }
    let mounts = described["Mounts"].as_array().into_iter().flatten();
    let mounts = mounts.map(|it| json!([it["Destination"], it["Source"], it["RW"]]));
    let networks = described["NetworkSettings"]["Networks"].as_object();
    let networks = networks.into_iter().flatten().map(|(name, network)| {
        let mut aliases = items(&network["Aliases"]);
        // dockerd adds these two when it starts the container.
        let hostname = described["Config"]["Hostname"].to_string();
        aliases.retain(|alias| alias != "\"ID\"" && *alias != hostname);
        json!([name, aliases, network["Links"]])
    });
    let (mounts, networks) = (items(&mounts.collect()), items(&networks.collect()));
    let settings = without_ids(&json!([config, host, tmpfs, mounts, networks]).to_string());
    let name = described["Name"].as_str().unwrap().trim_start_matches('/');
    format!("{} {}", described["Image"], settings.replace(name, "NAME"))
}

/// Returns the items of a list as text, in sorted order.
fn items(list: &Value) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    let mut items: Vec<String> = items.map(|it| without_ids(&it.to_string())).collect();
    items.sort();
    items
}
