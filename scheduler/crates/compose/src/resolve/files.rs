//! Resolves secrets and configs: their contents, and the grants of services.

use std::path::Path;

use wharfie_model::container::FileGrant;
use wharfie_model::content::ContentSpec;
use wharfie_model::content_template;
use wharfie_model::sha256::Sha256;
use wharfie_syntax::value;

use super::{Contents, Resolver, flag, text, text_map};
use crate::document::Node;
use crate::options::Purpose;
use crate::secret_command;

/// Size limit for contents, which raft replicates. Swarm limits a config to 1000 KiB.
pub const MAX_CONTENT_BYTES: usize = 1024 * 1024;

impl Resolver<'_> {
    pub(super) fn contents(&mut self, section: &str) -> Contents {
        let mut contents = Contents::new();
        for (key, node) in self.section(section) {
            let external = flag(node, "external");
            let content = if external || self.context.steps.purpose != Purpose::Run {
                None
            } else {
                self.content(section.trim_end_matches('s'), key, node)
            };
            let spec = ContentSpec {
                name: text(node, "name").unwrap_or_else(|| key.to_owned()),
                labels: text_map(node, "labels"),
                external,
                content,
                is_template: self.is_template(node),
            };
            self.check_template(key, node, &spec);
            contents.insert(key.to_owned(), spec);
        }
        contents
    }

    fn is_template(&mut self, node: &Node) -> bool {
        let Some(driver) = node.get("template_driver") else {
            return false;
        };
        let text = driver.as_str().unwrap_or_default();
        if text != content_template::DRIVER {
            let title = format!("`template_driver` cannot be `{text}`");
            let help = "the only driver is `golang`";
            self.problems.error(driver.span, title).set_help(help);
        }
        true
    }

    /// Reports template errors early, since they would prevent containers from starting.
    fn check_template(&mut self, key: &str, node: &Node, spec: &ContentSpec) {
        let content = spec.content.as_ref().filter(|_| spec.is_template);
        let Some(Err(reason)) = content.map(|content| content_template::check(content)) else {
            return;
        };
        let sources = ["file", "environment", "content"];
        if let Some(source) = sources.iter().find_map(|source| node.get(source)) {
            let title = format!("the template `{key}` is invalid: {reason}");
            self.problems.error(source.span, title);
        } else if let Some(command) = secret_command::setting(node) {
            // The reason may quote the output.
            let title = format!("the command of secret `{key}` printed an invalid template");
            self.problems.error(command.span, title);
        }
    }

    fn content(&mut self, singular: &str, key: &str, node: &Node) -> Option<Vec<u8>> {
        let (bytes, source) = if let Some(file) = node.get("file") {
            let path = self.context.directory.join(Path::new(file.as_str()?));
            match self.context.files.read(&path) {
                Ok(bytes) => (bytes, file),
                Err(error) => {
                    let title = format!(
                        "{singular} `{key}`: {} cannot be read: {error}",
                        path.display()
                    );
                    self.problems.error(file.span, title);
                    return None;
                }
            }
        } else if let Some(variable) = node.get("environment") {
            let name = variable.as_str()?;
            let Some(value) = self.context.variables_at(variable.span).get(name) else {
                let title = format!("{singular} `{key}`: the variable `{name}` is not set");
                self.problems
                    .error(variable.span, title)
                    .set_help(format!("set `{name}` in the environment or in `.env`"));
                return None;
            };
            (value.clone().into_bytes(), variable)
        } else if let Some(command) = secret_command::setting(node) {
            let output = self.context.secret_outputs.get(key)?;
            (output.reveal().to_vec(), command)
        } else {
            let content = node.get("content")?;
            (content.as_str()?.to_owned().into_bytes(), content)
        };
        if bytes.len() > MAX_CONTENT_BYTES {
            let title = format!(
                "{singular} `{key}` has {} bytes; the limit is {MAX_CONTENT_BYTES}",
                bytes.len()
            );
            self.problems
                .error(source.span, title)
                .set_help("use a volume or an image for large files");
            return None;
        }
        Some(bytes)
    }

    /// Resolves the grants of a service; relative targets are placed in `directory`.
    pub(super) fn grants(
        &mut self,
        service: &Node,
        section: &str,
        directory: &str,
    ) -> Vec<FileGrant> {
        let mut grants = Vec::new();
        for item in service.get(section).map(Node::items).unwrap_or_default() {
            let Some(key) = item.get_str("source") else {
                self.problems.error(
                    item.span,
                    format!("an entry of `{section}` has no `source`"),
                );
                continue;
            };
            let target = match item.get_str("target") {
                Some(target) if target.starts_with('/') => target.to_owned(),
                Some(target) => format!("{directory}{target}"),
                None => format!("{directory}{key}"),
            };
            let source = self.final_name(section, key);
            let uid = self
                .parsed(item.get("uid"), "a numeric user id")
                .unwrap_or(0);
            let gid = self
                .parsed(item.get("gid"), "a numeric group id")
                .unwrap_or(0);
            let mode = item
                .get_str("mode")
                .and_then(|text| value::parse_mode(text).ok())
                .unwrap_or(0o444);
            grants.push(FileGrant {
                source,
                target,
                uid,
                gid,
                mode,
                rendered: None,
            });
        }
        grants
    }
}

/// Returns the SHA-256 digest, in hexadecimal, of the contents that a service is granted; empty if there are
/// none.
pub(super) fn digest(service: &Node, secrets: &Contents, configs: &Contents) -> String {
    let mut hasher = Sha256::new();
    let mut has_content = false;
    for (section, contents) in [("secrets", secrets), ("configs", configs)] {
        for item in service.get(section).map(Node::items).unwrap_or_default() {
            let source = item.get_str("source");
            let Some(spec) = source.and_then(|key| contents.get(key)) else {
                continue;
            };
            has_content = true;
            let content = spec.content.as_deref().unwrap_or_default();
            // The lengths separate the values: `ab`,`c` and `a`,`bc` must differ.
            hasher.update((spec.name.len() as u64).to_le_bytes());
            hasher.update(&spec.name);
            hasher.update((content.len() as u64).to_le_bytes());
            hasher.update(content);
            hasher.update(if spec.is_template { "template" } else { "" });
        }
    }
    if !has_content {
        return String::new();
    }
    hasher
        .finalize()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}
