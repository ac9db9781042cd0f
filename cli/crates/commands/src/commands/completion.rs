//! `completion`: prints a shell completion script for wharfie.
//!
//! ```text
//! Tab ─► script ─► `wharfie __complete -- WORDS…` ─► [`expected`]: options, commands, values
//!                                                └─► [`names`]: services, containers, …
//! ```
//!
//! The scripts contain no knowledge of the commands, so they work with every version. The last word
//! is the word at the cursor. Each line of the response holds a candidate, a tab, and its
//! description. The response `:files` defers to the shell's file completion.

mod expected;
mod names;

use std::process::ExitCode;

use clap::{FromArgMatches as _, ValueEnum};
use wharfie_output as output;

use self::expected::Word;
use super::CommandResult;
use crate::args::Global;
use crate::project::Context;

/// Generate the autocompletion script for the specified shell
#[derive(Debug, clap::Args)]
#[command(
    after_help = "To load the script, run `source <(wharfie completion bash)`. The Debian package already installs it."
)]
pub(crate) struct Args {
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
    Powershell,
}

/// Invoked by the completion scripts.
#[derive(Debug, clap::Args)]
pub(crate) struct CompleteArgs {
    /// The words after the program's name, up to the cursor
    #[arg(last = true)]
    words: Vec<String>,
}

impl Args {
    pub(crate) fn run(&self) -> CommandResult {
        output::result(match self.shell {
            Shell::Bash => include_str!("completion/wharfie.bash"),
            Shell::Zsh => include_str!("completion/wharfie.zsh"),
            Shell::Fish => include_str!("completion/wharfie.fish"),
            Shell::Powershell => include_str!("completion/wharfie.ps1"),
        });
        Ok(ExitCode::SUCCESS)
    }
}

impl CompleteArgs {
    /// Prints the candidates. Never fails: a line that cannot be completed has no candidates. The
    /// scripts discard messages about the Compose file.
    pub(crate) async fn run(self, command_line: fn() -> clap::Command) -> CommandResult {
        let words = match self.words.split_first() {
            // Skip a leading `compose`, as the commands themselves do.
            Some((first, rest)) if first == "compose" && !rest.is_empty() => rest,
            _ => self.words.as_slice(),
        };
        let (current, before) = match words.split_last() {
            Some((current, before)) => (current.as_str(), before),
            None => ("", words),
        };
        let mut root = command_line();
        root.build();
        let position = expected::position(&root, before);
        let mut expected = position.expected(current);
        if let Some(kind) = expected.names
            && let Some(context) = context_of(command_line(), position.global_options(before))
        {
            let names = names::list(&context, kind).await.into_iter();
            let words = names.map(|name| Word::from(name + expected.suffix));
            expected.words.extend(words);
        }
        let lines = expected.words.iter().filter_map(|Word { text, help }| {
            let text = format!("{}{text}", expected.prefix);
            text.starts_with(current).then(|| format!("{text}\t{help}"))
        });
        let lines: Vec<String> = lines.collect();
        if lines.is_empty() && expected.is_file {
            output::line(":files");
        }
        lines.into_iter().for_each(output::line);
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns the context for the options that precede the command, such as `-f` and `-p`.
fn context_of(command_line: clap::Command, options: &[String]) -> Option<Context> {
    let program = ["wharfie"].into_iter();
    let line = program.chain(options.iter().map(String::as_str));
    let matches = command_line.try_get_matches_from(line.chain(["version"]));
    Context::new(Global::from_arg_matches(&matches.ok()?).ok()?).ok()
}
