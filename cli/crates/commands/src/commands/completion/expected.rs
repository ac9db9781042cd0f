//! Determines what is valid at the cursor, as a pure function of the command-line definition and
//! the preceding words.
//!
//! ```text
//! wharfie -p shop logs --tail 5 |      position: command `logs`, no value pending, first argument
//!                                      expected: names of services
//! ```

use clap::{Arg, Command, ValueHint};

/// A completion candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Word {
    pub(super) text: String,
    /// One-line description, or empty.
    pub(super) help: String,
}

impl From<String> for Word {
    fn from(text: String) -> Self {
        let help = String::new();
        Self { text, help }
    }
}

/// Kinds of objects whose names come from the Compose file or the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameKind {
    Container,
    Image,
    Network,
    Node,
    Secret,
    Service,
    Stack,
    Volume,
}

/// Everything that is valid at the cursor.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expected {
    /// Prefix for each word, such as `--progress=`.
    pub(super) prefix: String,
    pub(super) words: Vec<Word>,
    /// The kind of names that are valid in addition to the words.
    pub(super) names: Option<NameKind>,
    /// Suffix for each name, as in `web=` or `web:`.
    pub(super) suffix: &'static str,
    /// Whether to fall back to the shell's path completion if no word or name matches.
    pub(super) is_file: bool,
}

/// The cursor's position in the command line.
#[derive(Debug)]
pub(super) struct Position<'a> {
    command: &'a Command,
    /// Names of the commands leading up to the cursor.
    path: Vec<&'a str>,
    /// The number of words before the first command.
    global_words: Option<usize>,
    /// Number of the command's arguments so far, excluding options.
    arguments: usize,
    /// The option whose value comes next.
    pending: Option<&'a Arg>,
    /// Whether option parsing has ended, after `--` or after a container's command.
    only_arguments: bool,
}

/// Walks the words from the program name to the cursor. `root` must already be built.
pub(super) fn position<'a>(root: &'a Command, words: &[String]) -> Position<'a> {
    let mut position = Position {
        command: root,
        path: Vec::new(),
        global_words: None,
        arguments: 0,
        pending: None,
        only_arguments: false,
    };
    for (index, word) in words.iter().enumerate() {
        position.advance(index, word);
    }
    position
}

impl<'a> Position<'a> {
    /// Returns the words that precede the first command.
    pub(super) fn global_options<'w>(&self, words: &'w [String]) -> &'w [String] {
        let count = self.global_words.unwrap_or(0);
        words.get(..count).unwrap_or_default()
    }

    fn advance(&mut self, index: usize, word: &str) {
        if self.pending.take().is_some() {
            return;
        }
        if !self.only_arguments && word == "--" {
            self.only_arguments = true;
            return;
        }
        if !self.only_arguments && word.len() > 1 && word.starts_with('-') {
            self.pending = self.option_without_value(word);
            return;
        }
        if self.arguments == 0
            && !self.only_arguments
            && let Some(command) = self.command.find_subcommand(word)
        {
            self.global_words.get_or_insert(index);
            self.command = command;
            self.path.push(command.get_name());
            return;
        }
        if self.argument().is_some_and(Arg::is_trailing_var_arg_set) {
            self.only_arguments = true;
        }
        self.arguments += 1;
    }

    /// Returns the option at the end of a word such as `--file` or `-df`, if its value is the next
    /// word.
    fn option_without_value(&self, word: &str) -> Option<&'a Arg> {
        if let Some(long) = word.strip_prefix("--") {
            return self.long(long).filter(|option| takes_next_word(option));
        }
        let mut letters = word.chars().skip(1);
        while let Some(letter) = letters.next() {
            let mut options = self.command.get_arguments();
            let option = options.find(|option| {
                option.get_short() == Some(letter)
                    || (option.get_all_short_aliases())
                        .is_some_and(|aliases| aliases.contains(&letter))
            })?;
            if option.get_action().takes_values() {
                return Some(option)
                    .filter(|option| letters.next().is_none() && takes_next_word(option));
            }
        }
        None
    }

    fn long(&self, name: &str) -> Option<&'a Arg> {
        self.command.get_arguments().find(|option| {
            option.get_long() == Some(name)
                || (option.get_all_aliases()).is_some_and(|aliases| aliases.contains(&name))
        })
    }

    /// Returns the argument that the next word would fill. The last argument may take multiple
    /// words.
    fn argument(&self) -> Option<&'a Arg> {
        let command = self.command;
        let arguments = || command.get_positionals();
        let takes_many = |argument: &&Arg| {
            (argument.get_num_args()).is_some_and(|number| number.max_values() > 1)
        };
        arguments()
            .nth(self.arguments)
            .or_else(|| arguments().last().filter(takes_many))
    }

    /// Returns everything that is valid at this position. `current` is the part of the word typed
    /// so far.
    pub(super) fn expected(&self, current: &str) -> Expected {
        if let Some(option) = self.pending {
            return self.values(option);
        }
        if self.only_arguments || !current.starts_with('-') {
            return self.commands_and_arguments();
        }
        if let Some((name, _)) = current.split_once('=')
            && let Some(option) = name.strip_prefix("--").and_then(|name| self.long(name))
        {
            let prefix = format!("{name}=");
            return Expected {
                prefix,
                ..self.values(option)
            };
        }
        let options = self.command.get_arguments();
        let options = options.filter(|option| !option.is_hide_set() && !option.is_positional());
        let words = options.filter_map(|option| {
            let text = match (option.get_long(), option.get_short()) {
                (Some(long), _) => format!("--{long}"),
                (None, short) => format!("-{}", short?),
            };
            let help = option.get_help().map(ToString::to_string);
            Some(word(text, help))
        });
        Expected {
            words: words.collect(),
            ..Expected::default()
        }
    }

    fn commands_and_arguments(&self) -> Expected {
        let mut expected = match self.argument() {
            Some(argument) => self.values(argument),
            None => Expected::default(),
        };
        if self.arguments == 0 && !self.only_arguments {
            let commands = self.command.get_subcommands();
            let commands = commands.filter(|command| !command.is_hide_set());
            expected.words.extend(commands.map(|command| {
                let about = command.get_about().map(ToString::to_string);
                word(command.get_name().to_owned(), about)
            }));
        }
        expected
    }

    /// Returns the possible values of an option or an argument.
    fn values(&self, arg: &Arg) -> Expected {
        let values = arg.get_possible_values();
        if !values.is_empty() {
            let values = values.iter().filter(|value| !value.is_hide_set());
            let words = values.map(|value| {
                let help = value.get_help().map(ToString::to_string);
                word(value.get_name().to_owned(), help)
            });
            return Expected {
                words: words.collect(),
                ..Expected::default()
            };
        }
        let names = self.names(arg);
        let is_copy = self.path.last() == Some(&"cp") && arg.is_positional();
        let is_path = match arg.get_value_hint() {
            ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath => true,
            _ => matches!(value_name(arg), "PATH" | "FILE" | "DESTINATION"),
        };
        Expected {
            names,
            suffix: match value_name(arg) {
                _ if is_copy => ":",
                "SERVICE=NUM" => "=",
                _ => "",
            },
            is_file: is_copy || names.is_none() && is_path,
            ..Expected::default()
        }
    }

    /// Returns the kind of name that a value can be. Value names are consistent across all
    /// commands.
    fn names(&self, arg: &Arg) -> Option<NameKind> {
        if arg.is_trailing_var_arg_set() {
            // `exec SERVICE COMMAND…`: one argument for all words.
            return match (self.arguments, self.path.as_slice()) {
                (0, ["container", "run" | "create"]) => Some(NameKind::Image),
                (0, ["container", ..]) => Some(NameKind::Container),
                (0, _) => Some(NameKind::Service),
                _ => None,
            };
        }
        // `SERVICE=NUM`, `CONTAINER[:ALIAS]`, `NETWORK|name=NETWORK,…`: the name comes first.
        let is_letter = |letter: char| letter.is_ascii_uppercase() || letter == '_';
        let value = value_name(arg)
            .split(|letter: char| !is_letter(letter))
            .next();
        match (value.unwrap_or_default(), self.path.as_slice()) {
            ("SOURCE" | "DESTINATION", ["cp"]) => Some(NameKind::Service),
            ("SOURCE" | "DESTINATION", ["container", "cp"]) => Some(NameKind::Container),
            ("SERVICE" | "SERVICES", _) | ("NAMES", ["ps" | "config"]) => Some(NameKind::Service),
            ("NAMES", ["secret", _]) => Some(NameKind::Secret),
            ("CONTAINER", _) => Some(NameKind::Container),
            ("IMAGE" | "IMAGES", _) | ("SOURCE", ["image", "tag"]) => Some(NameKind::Image),
            ("NETWORK" | "NETWORKS", _) => Some(NameKind::Network),
            ("NODE" | "NODES", _) => Some(NameKind::Node),
            ("VOLUME" | "VOLUMES", _) => Some(NameKind::Volume),
            _ if arg.get_long() == Some("project-name") => Some(NameKind::Stack),
            _ => None,
        }
    }
}

/// Returns whether the option takes the next word as its value.
fn takes_next_word(option: &Arg) -> bool {
    option.get_action().takes_values()
        && !option.is_require_equals_set()
        && (option.get_num_args()).is_none_or(|number| number.min_values() > 0)
}

fn value_name(arg: &Arg) -> &str {
    let names = arg.get_value_names().unwrap_or_default();
    names.first().map_or("", |name| name.as_str())
}

fn word(text: String, help: Option<String>) -> Word {
    let help = help.unwrap_or_default();
    let help = help.lines().next().unwrap_or_default().to_owned();
    Word { text, help }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    /// Checks the completions for `line`, where `|` marks the cursor. `expected` lists the words
    /// that match the prefix before the cursor, or whatever else is expected.
    #[track_caller]
    fn check(line: &str, expected: &str) {
        let mut root = Cli::command();
        root.build();
        let line = line.strip_suffix('|').unwrap();
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let current = words.pop().unwrap();
        let found = position(&root, &words).expected(&current);
        let mut texts: Vec<String> = (found.words.iter())
            .map(|word| format!("{}{}", found.prefix, word.text))
            .filter(|text| text.starts_with(&current))
            .collect();
        texts.extend((found.names).map(|kind| format!("{kind:?}{}", found.suffix)));
        texts.extend(found.is_file.then(|| "files".to_owned()));
        assert_eq!(texts.join(" "), expected, "{line}");
    }

    #[test]
    fn commands_and_options_are_completed() {
        check("rollb|", "rollback");
        check("container ren|", "rename");
        check("up --no-recr|", "--no-recreate");
        check("--project-n|", "--project-name");
        check("-p shop up --no-recr|", "--no-recreate");
        check("no-such-command |", "");
    }

    #[test]
    fn a_value_follows_its_option() {
        check("--ansi |", "auto always never");
        check("--ansi=n|", "--ansi=never");
        check("-f |", "files");
        check("-p |", "Stack");
        check("-p logs lo|", "logs login logout");
        check("logs -fn |", "");
        check("logs -n5 |", "Service");
    }

    #[test]
    fn arguments_are_names() {
        check("logs -f web |", "Service");
        check("exec |", "Service");
        check("exec web |", "");
        check("exec web sh --|", "");
        check("container run |", "Image");
        check("container run --name x |", "Image");
        check("container stop one |", "Container");
        check("network connect |", "Network");
        check("network connect front |", "Container");
        check("node update |", "Node");
        check("volume rm |", "Volume");
        check("completion f|", "fish");
        check("scale web=2 |", "Service=");
        check("up --scale |", "Service=");
        check("cp |", "Service: files");
        check("container cp a:/b |", "Container: files");
        check("container run --network |", "Network");
        check("container run --link |", "Container");
        check("container run --volumes-from |", "Container");
    }
}
