//! A case is a list of steps that edit a project's files or run a command.
//!
//! Any part of a case is a case too, which is what makes shrinking simple. A part may describe an
//! invalid project, which both sides then have to refuse.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The name of the project's directory, and therefore of the project.
pub(super) const PROJECT: &str = "shop";

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Sets or removes a key. In a YAML file, `/` separates the keys of nested mappings, and the
    /// value is in flow style. Any other file consists of `KEY=VALUE` lines.
    Edit {
        file: &'static str,
        key: String,
        value: Option<String>,
    },
    /// Makes `app:latest` a name of this version of the image.
    Tag(u64),
    Run(Invocation),
}

/// A command line, without the program's name.
#[derive(Clone, Debug, Default)]
pub(super) struct Invocation {
    pub(super) environment: Vec<(&'static str, &'static str)>,
    pub(super) global_options: Vec<&'static str>,
    /// The command and its arguments.
    pub(super) words: Vec<String>,
}

impl Invocation {
    pub(super) fn command(&self) -> &str {
        &self.words[0]
    }

    /// Returns whether this is the command, or one of its flags or arguments.
    pub(super) fn has(&self, word: &str) -> bool {
        self.words.iter().any(|own| own == word)
    }
}

/// The keys and values of each file.
#[derive(Clone, Default)]
pub(super) struct Files(BTreeMap<&'static str, BTreeMap<Vec<String>, String>>);

impl Files {
    /// Returns the files as these steps leave them.
    pub(super) fn after(steps: &[Step]) -> Self {
        let mut files = Self::default();
        for step in steps {
            if let Step::Edit { file, key, value } = step {
                let entries = files.0.entry(file).or_default();
                let key = key.split('/').map(str::to_owned).collect();
                match value {
                    Some(value) => entries.insert(key, value.clone()),
                    None => entries.remove(&key),
                };
            }
        }
        files
    }

    /// Returns whether the text appears in any file.
    pub(super) fn mention(&self, text: &str) -> bool {
        self.render().values().any(|file| file.contains(text))
    }

    /// Returns whether any file has a `post_start` hook for a service.
    pub(super) fn has_start_hook(&self, service: &str) -> bool {
        let prefix = ["services", service, "post_start"].map(str::to_owned);
        (self.0.values().flatten()).any(|(key, _)| key.starts_with(&prefix))
    }

    /// Returns whether a service has `restart: true` under `depends_on`.
    pub(super) fn has_restarting_dependency(&self, service: &str) -> bool {
        (self.dependencies(service)).any(|(_, options)| options.contains("restart: true"))
    }

    /// Returns the names and the unparsed options under a service's `depends_on`.
    pub(super) fn dependencies(&self, service: &str) -> impl Iterator<Item = (&str, &str)> {
        let prefix = ["services", service, "depends_on"].map(str::to_owned);
        (self.0.values().flatten()).filter_map(move |(key, options)| {
            Some((
                key.strip_prefix(&prefix)?.first()?.as_str(),
                options.as_str(),
            ))
        })
    }

    /// Returns the names and the unparsed values in an env file.
    pub(super) fn variables(&self, file: &str) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.0.get(file).into_iter().flatten();
        entries.map(|(key, value)| (key[0].as_str(), value.as_str()))
    }

    /// Returns the name and the text of each file.
    pub(super) fn render(&self) -> BTreeMap<&'static str, String> {
        let render = |name: &str, entries: &BTreeMap<Vec<String>, String>| {
            if name.ends_with(".yaml") {
                return yaml(entries);
            }
            let lines = (entries.iter()).map(|(key, value)| format!("{}={value}\n", key[0]));
            lines.collect()
        };
        (self.0.iter())
            .map(|(name, entries)| (*name, render(name, entries)))
            .collect()
    }
}

/// Describes a case as the files at its first command, and the commands and edits from there on.
pub(super) fn recipe(case: &[Step]) -> String {
    let is_edit = |step: &&Step| matches!(step, Step::Edit { .. });
    let (setup, rest) = case.split_at(case.iter().take_while(is_edit).count());
    let mut text = String::new();
    for (name, content) in Files::after(setup).render() {
        write!(text, "--- {name}\n{content}").unwrap();
    }
    text += "---\n";
    for step in rest {
        match step {
            Step::Edit { file, key, value } => {
                let value = value.as_deref().unwrap_or("(removed)");
                writeln!(text, "# in {file}, {key}: {value}")
            }
            Step::Tag(version) => writeln!(text, "$ docker tag app:{version} app:latest"),
            Step::Run(invocation) => writeln!(text, "$ {invocation}"),
        }
        .unwrap();
    }
    text
}

impl std::fmt::Display for Invocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (name, value) in &self.environment {
            write!(f, "{name}='{value}' ")?;
        }
        let options = self.global_options.iter().copied();
        let words: Vec<&str> = options.chain(self.words.iter().map(|it| &**it)).collect();
        write!(f, "wharfie {}", words.join(" "))
    }
}

fn yaml(entries: &BTreeMap<Vec<String>, String>) -> String {
    if entries.is_empty() {
        return "services: {}\n".to_owned();
    }
    let mut text = String::new();
    let mut previous: &[String] = &[];
    for (keys, value) in entries {
        let shared = keys.iter().zip(previous).take_while(|(a, b)| a == b);
        let lines: Vec<String> = (keys.iter().enumerate().skip(shared.count()))
            .map(|(depth, key)| format!("{}{key}:", "  ".repeat(depth)))
            .collect();
        writeln!(text, "{} {value}", lines.join("\n")).unwrap();
        previous = keys;
    }
    text
}
