//! Checks for data that is lost with its container, and for missing or broken files.

use std::path::Path;

use wharfie_model::content_template::is_template;
use wharfie_model::database;

use super::{Linter, Rule, Service, known};
use crate::document::Node;

/// Extensions of files that are often mounted individually.
const FILE_EXTENSIONS: &[&str] = &[
    "cfg",
    "cnf",
    "conf",
    "crt",
    "css",
    "env",
    "html",
    "ini",
    "js",
    "json",
    "key",
    "lua",
    "pem",
    "php",
    "properties",
    "py",
    "rules",
    "sh",
    "sql",
    "toml",
    "ts",
    "txt",
    "xml",
    "yaml",
    "yml",
];

impl Linter<'_> {
    /// Checks bind mounts of missing files: the engine would create an empty directory instead.
    pub(super) fn files(&mut self, service: &Service<'_>) {
        for volume in service.items("volumes") {
            if volume.get_str("type") != Some("bind") {
                continue;
            }
            let (Some(source), Some(target)) = (volume.get("source"), volume.get_str("target"))
            else {
                continue;
            };
            let path = source.as_str().unwrap_or_default();
            if !path.starts_with('/') || is_template(path) || self.files.exists(Path::new(path)) {
                continue;
            }
            let details = volume.get("bind");
            let creates = details.and_then(|bind| bind.get_bool("create_host_path")) != Some(false);
            let (title, help) = if !creates {
                (
                    format!("{path} does not exist, and `create_host_path` is false"),
                    "create it; otherwise the service cannot start",
                )
            } else if is_file(path) || is_file(target) {
                (
                    format!(
                        "{path} does not exist: an empty directory will be mounted at {target}"
                    ),
                    "correct the path, or create the file",
                )
            } else {
                continue;
            };
            if let Some(warning) = self.warn(service, Rule::MissingFile, source.span, title) {
                warning.set_help(help);
            }
        }
    }

    /// Checks mounted shell scripts for Windows line endings. Covers scripts that are mounted
    /// directly, and scripts in mounted directories that the service's command names.
    pub(super) fn scripts(&mut self, service: &Service<'_>) {
        let directory = Path::new(service.node.get_str("working_dir").unwrap_or_default());
        let words: Vec<_> = ["entrypoint", "command"]
            .into_iter()
            .filter_map(|key| service.node.get(key))
            .flat_map(|node| node.items().iter().chain([node]))
            .filter_map(Node::as_str)
            .flat_map(str::split_whitespace)
            .map(|word| directory.join(word))
            .collect();
        for volume in service.items("volumes") {
            let (Some(source), Some(target)) = (volume.get("source"), volume.get_str("target"))
            else {
                continue;
            };
            let path = Path::new(source.as_str().unwrap_or_default());
            if volume.get_str("type") != Some("bind") || !path.is_absolute() {
                continue;
            }
            let in_directory = words
                .iter()
                .filter_map(|word| word.strip_prefix(target).ok())
                .map(|rest| path.join(rest));
            let mut scripts = [path.to_owned()].into_iter().chain(in_directory);
            let Some(script) = scripts.find(|script| self.has_windows_line_endings(script)) else {
                continue;
            };
            let title = format!("{} has Windows line endings", script.display());
            let rule = Rule::WindowsLineEndings;
            if let Some(warning) = self.warn(service, rule, source.span, title) {
                warning.set_help(format!(
                    "shells on Linux cannot run it; convert it with `sed -i 's/\\r$//' {}`",
                    script.display()
                ));
            }
        }
    }

    fn has_windows_line_endings(&self, script: &Path) -> bool {
        let has_suffix = script
            .extension()
            .is_some_and(|extension| extension == "sh");
        let text = self.files.head(script);
        let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
        has_suffix && line.ends_with(b"\r") || line.starts_with(b"#!") && line.ends_with(b"sh\r")
    }

    /// Checks secrets and configs for missing files.
    pub(super) fn missing_contents(&mut self) {
        for section in ["secrets", "configs"] {
            let entries = self.model.get(section).into_iter().flat_map(Node::entries);
            for (name, entry) in entries {
                let Some(file) = entry.node.get("file") else {
                    continue;
                };
                let path = file.as_str().unwrap_or_default();
                if !path.starts_with('/') || self.files.exists(Path::new(path)) {
                    continue;
                }
                let title = format!(
                    "{path} does not exist, so {} `{name}` has no content",
                    section.trim_end_matches('s')
                );
                self.problems.warn(Rule::MissingFile, file.span, title);
            }
        }
    }

    /// Checks that a database has a named volume for its data.
    pub(super) fn databases(&mut self, service: &Service<'_>) {
        let Some(image) = service.image().and_then(Node::as_str) else {
            return;
        };
        let Some(database) = database::of_image(image).filter(|database| !database.is_cache) else {
            return;
        };
        let holds_data = |target: &str| {
            let is_related =
                |data: &&str| target.starts_with(data) || Path::new(data).starts_with(target);
            database.directories.iter().any(is_related)
        };
        let mut has_mount = false;
        for volume in service.items("volumes") {
            let target = volume.get_str("target").unwrap_or_default();
            if !holds_data(target) {
                continue;
            }
            has_mount = true;
            self.concurrent_servers(service, volume);
            self.hidden_mount(service, image, volume);
            if volume.get_str("type") == Some("volume") && volume.get("source").is_none() {
                let title = format!(
                    "database `{}` stores its data in an anonymous volume: `up` after `down` starts with \
                     an empty one",
                    service.name
                );
                let rule = Rule::AnonymousDatabaseVolume;
                if let Some(warning) = self.warn(service, rule, volume.span, title) {
                    warning.set_help(format!(
                        "name it (`data:{target}`) and declare `data` under the top-level `volumes:`"
                    ));
                }
            }
        }
        has_mount |= service
            .items("tmpfs")
            .iter()
            .filter_map(|item| item.as_str()?.split(':').next())
            .any(holds_data);
        if !has_mount {
            let title = format!(
                "database `{}` has no volume: its data is lost with the container",
                service.name
            );
            let data = known::data_volume(image).or(database.directories.first().copied());
            let data = data.unwrap_or_default();
            let rule = Rule::DatabaseWithoutVolume;
            if let Some(warning) = self.warn(service, rule, service.key, title) {
                warning.set_help(format!("mount a named volume at {data}"));
            }
        }
    }

    /// Checks for a mount above the image's `VOLUME`, which then gets none of the data.
    fn hidden_mount(&mut self, service: &Service<'_>, image: &str, volume: &Node) {
        let (Some(data), Some(target)) = (known::data_volume(image), volume.get_str("target"))
        else {
            return;
        };
        let mut targets = service
            .items("volumes")
            .iter()
            .filter_map(|it| it.get_str("target"));
        if !Path::new(data).starts_with(target)
            || targets.any(|it| Path::new(it) == Path::new(data))
            || !has_default_directory(service)
        {
            return;
        }
        let title = format!(
            "database `{}` stores its data in an anonymous volume: the image's `VOLUME {data}` hides that part of the mount at {target}",
            service.name
        );
        if let Some(warning) = self.warn(service, Rule::AnonymousDatabaseVolume, volume.span, title)
        {
            warning.set_help(format!(
                "mount it at {data}, and copy any existing data there first"
            ));
        }
    }

    /// Checks for settings that start two servers on one mount. A deployment also finds those of other services.
    fn concurrent_servers<'a>(&mut self, service: &Service<'a>, volume: &Node) {
        let Some(source) = volume.get_str("source") else {
            return;
        };
        let declared = self.model.get("volumes").and_then(|it| it.get(source));
        let subpath = volume.get("volume").and_then(|it| it.get_str("subpath"));
        let name = declared.and_then(|it| it.get_str("name"));
        let is_own = [Some(source), name, subpath]
            .into_iter()
            .flatten()
            .any(is_template);
        let deploy = |key| service.node.get("deploy")?.get(key);
        let order = |key| {
            deploy(key)?
                .get("order")
                .filter(|it| it.as_str() == Some("start-first"))
        };
        let several = |parent: Option<&'a Node>, key| {
            let parent = parent.filter(|it| !is_own && it.get_int(key) > Some(1))?;
            parent.get(key)
        };
        let replicas = several(service.node.get("deploy"), "replicas")
            .or(several(Some(service.node), "scale"));
        let (setting, help) = match (
            order("update_config").or_else(|| order("rollback_config")),
            replicas,
        ) {
            _ if volume.get_bool("read_only") == Some(true)
                || service.node.get("container_name").is_some()
                || !has_default_directory(service) =>
            {
                return;
            }
            (Some(order), _) => (order, "use `order: stop-first` for this service"),
            (None, Some(replicas)) => (replicas, "run one replica, or give each its own volume"),
            (None, None) => return,
        };
        let title = format!(
            "database `{}` would run twice on the files in `{source}`, which corrupts them",
            service.name
        );
        if let Some(warning) = self.warn(service, Rule::ConcurrentDatabase, setting.span, title) {
            warning.set_help(help);
        }
    }
}

/// Returns whether nothing can have moved a database's files, or replaced its server.
fn has_default_directory(service: &Service<'_>) -> bool {
    ["command", "entrypoint"]
        .iter()
        .all(|key| service.node.get(key).is_none())
        && service.variables().all(|(name, ..)| name != "PGDATA")
}

/// Returns whether the path has the extension of a commonly mounted file.
fn is_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.rsplit_once('.')
        .is_some_and(|(_, extension)| FILE_EXTENSIONS.contains(&extension))
}
