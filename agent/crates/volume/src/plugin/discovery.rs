//! Finds the plugins that run on their own, where Docker looks for them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use serde_json::Value;
use wharfie_sys::if_exists;

const SOCKETS: &str = "/run/docker/plugins";
const SPECS: [&str; 2] = ["/etc/docker/plugins", "/usr/lib/docker/plugins"];

/// Returns the plugins that have a socket or a spec file, without contacting them.
pub fn names() -> BTreeSet<String> {
    // Only root may read the sockets' directory.
    let directories = SPECS
        .into_iter()
        .chain([SOCKETS])
        .flat_map(std::fs::read_dir);
    let names = directories
        .flatten()
        .flatten()
        .filter_map(|it| Some(it.path().file_stem()?.to_str()?.to_owned()));
    names
        .filter(|name| matches!(address(name), Ok(Some(_))))
        .collect()
}

pub(super) fn address(name: &str) -> io::Result<Option<String>> {
    if name.contains(['/', '\0']) || name.starts_with('.') {
        return Ok(None);
    }
    let files = |directory: &str, kind: &str| {
        [
            format!("{directory}/{name}.{kind}"),
            format!("{directory}/{name}/{name}.{kind}"),
        ]
    };
    if let Some(socket) = files(SOCKETS, "sock")
        .iter()
        .find(|it| Path::new(it).exists())
    {
        return Ok(Some(format!("unix://{socket}")));
    }
    for file in SPECS
        .into_iter()
        .flat_map(|it| [files(it, "spec"), files(it, "json")])
        .flatten()
    {
        let Some(text) = if_exists::found(std::fs::read_to_string(&file))? else {
            continue;
        };
        if Path::new(&file).extension() == Some("spec".as_ref()) {
            return Ok(Some(text));
        }
        let spec: Value = serde_json::from_str(&text)?;
        return match spec["Addr"].as_str() {
            Some(address) if spec["TLSConfig"].is_null() => Ok(Some(address.to_owned())),
            _ => Err(io::Error::other(format!(
                "{file} must have `Addr`, and `TLSConfig` is not supported"
            ))),
        };
    }
    Ok(None)
}
