//! Files that a project uses from its author's host. They are not published with it.

use std::path::Path;

use serde_json::Value;

/// Descriptions of the local files, for use in messages.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LocalFiles {
    /// `SERVICE: PATH:TARGET`
    pub(super) mounts: Vec<String>,
    /// Warnings about secrets and configs, without which `up` fails.
    pub(super) warnings: Vec<String>,
}

impl LocalFiles {
    /// Collects the local files from `model`, which has absolute paths. Paths under `directory` are
    /// shown relative to it.
    pub(super) fn of(model: &Value, directory: &Path) -> Self {
        let shown = |path: &str| match Path::new(path).strip_prefix(directory) {
            Ok(below) => format!("./{}", below.display()),
            Err(_) => path.to_owned(),
        };
        let entries = |section: &str| model[section].as_object().into_iter().flatten();
        let mut mounts = Vec::new();
        for (service, definition) in entries("services") {
            let volumes = definition["volumes"].as_array().into_iter().flatten();
            for volume in volumes.filter(|volume| volume["type"] == "bind") {
                let source = shown(volume["source"].as_str().unwrap_or_default());
                let target = volume["target"].as_str().unwrap_or_default();
                mounts.push(format!("{service}: {source}:{target}"));
            }
        }
        let mut warnings = Vec::new();
        for (section, kind) in [("secrets", "secret"), ("configs", "config")] {
            for (name, definition) in entries(section) {
                if !definition["x-wharfie"]["command"].is_null() {
                    warnings.push(format!(
                        "the command of the {kind} `{name}` is published, but not the files that it reads: anyone who runs the project is asked to run it"
                    ));
                }
                if let Some(path) = definition["file"].as_str() {
                    let path = shown(path);
                    warnings.push(format!(
                        "{path} is not published: anyone who runs the project needs it for the {kind} `{name}`"
                    ));
                }
            }
        }
        Self { mounts, warnings }
    }
}
