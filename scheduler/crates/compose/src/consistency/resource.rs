//! Checks of top-level networks, volumes, secrets, configs and models.

use crate::diagnostic::Problems;
use crate::document::Entry;
use crate::secret_command;

pub(super) fn check_resource(section: &str, key: &str, entry: &Entry, problems: &mut Problems) {
    let node = &entry.node;
    let singular = section.trim_end_matches('s');
    let command = secret_command::setting(node).filter(|_| section == "secrets");
    if let Some(command) = command.filter(|it| secret_command::parse(it).is_none()) {
        let title = format!("`command` of secret `{key}` must be a command");
        let help = "write a shell command or a list of arguments";
        problems.error(command.span, title).set_help(help);
    }
    if node.get_bool("external") == Some(true) {
        if let Some(command) = command {
            let title = format!("secret `{key}` is external and cannot have `command`");
            problems.error(command.span, title).set_code("conflict");
        }
        let others = node.entries().filter(|(key, entry)| {
            !matches!(*key, "external" | "name")
                && !key.starts_with("x-")
                && !entry.node.is_null()
                && entry.node.as_map().is_none_or(|map| !map.is_empty())
        });
        for (other, entry) in others {
            let title = format!("{singular} `{key}` is external and cannot have `{other}`");
            problems.error(entry.key, title).set_code("conflict");
        }
        return;
    }
    if section == "models" {
        if node.get("model").is_none() {
            let title = format!("model `{key}` has no `model`");
            problems.error(entry.key, title);
        }
        return;
    }
    if matches!(section, "secrets" | "configs") && node.get("driver").is_none() {
        let sources = ["file", "environment", "content"]
            .iter()
            .filter(|source| node.get(source).is_some())
            .count()
            + usize::from(command.is_some());
        if sources != 1 {
            let problem = if sources == 0 {
                "no source"
            } else {
                "more than one source"
            };
            let allowed = if section == "secrets" {
                "`file`, `environment` or `x-wharfie.command`"
            } else {
                "`file`, `environment` or `content`"
            };
            let title = format!("{singular} `{key}` has {problem}");
            problems
                .error(entry.key, title)
                .set_help(format!("set one of {allowed}, or `external: true`"));
        }
    }
}
