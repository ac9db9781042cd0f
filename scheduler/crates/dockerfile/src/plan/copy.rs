//! Plans `COPY` and `ADD`: where each source comes from, and what happens to it.

use std::path::Path;

use wharfie_syntax::source_url::SourceUrl;

use super::remote::{RemoteSource, parse_remote};
use super::stage::{Current, Stages, join};
use super::step::{CopyItem, CopyStep, GitSource, Operation, StepId};
use crate::expand::{Quotes, Variables};
use crate::ignore::mistake;
use crate::instruction::{Copy, Word};
use crate::problem::Problem;
use crate::reader;

impl Stages<'_> {
    pub(super) fn copy(&mut self, current: &mut Current<'_>, copy: &Copy) {
        let env = current.state.env.clone();
        let Some(written) = &copy.destination else {
            return;
        };
        let destination = self.expand(written, &env);
        // An empty value is treated as unset: `--chown=$OWNER`.
        let mut expand = |word: &Option<Word>| {
            let value = self.expand(word.as_ref()?, &env);
            (!value.is_empty()).then_some(value)
        };
        let (owner, mode) = (expand(&copy.owner), expand(&copy.mode));
        let checksum = expand(&copy.checksum);
        if let (Some(mode), Some(word)) = (&mode, &copy.mode)
            && !is_mode(mode)
        {
            let title = format!(
                "invalid chmod parameter: '{mode}'. it should be octal string and between 0 and 07777, or symbolic"
            );
            self.errors.push(Problem::error(word.range.clone(), title));
        }
        for word in &copy.excludes {
            if let Some(mistake) = mistake(&word.text) {
                let title = format!("{mistake}: {}", word.text);
                self.errors.push(Problem::error(word.range.clone(), title));
            }
        }
        // Not expanded, so that names such as `Outer$Inner.class` are taken literally.
        let excludes = copy.excludes.iter().map(|word| word.text.clone()).collect();
        let mut sources: Vec<StepId> = Vec::new();
        let mut items = Vec::new();
        let mut shown = Vec::new();
        let from = match &copy.from {
            Some(word) => match self.files_from(current.number, word) {
                Some(step) => Some(step),
                None => return,
            },
            None => None,
        };
        for word in &copy.sources {
            let path = self.expand(word, &env);
            shown.push(SourceUrl::new(&path).to_string());
            let remote = match parse_remote(&path) {
                Ok(remote) => remote,
                Err(error) => {
                    let problem = Problem::error(word.range.clone(), error.to_string());
                    self.errors.push(problem);
                    return;
                }
            };
            if let Some(problem) = misplaced(copy, word, remote.as_ref()) {
                self.errors.push(problem);
                return;
            }
            let (step, path, unpack) = match remote {
                Some(RemoteSource::Git(git)) => {
                    let git = GitSource {
                        checksum: checksum.clone().or(git.checksum),
                        keep_git_dir: copy.keep_git_dir || git.keep_git_dir,
                        ..git
                    };
                    let title = format!("[internal] git {}", git.url);
                    (
                        self.source(Operation::Git(git), title),
                        "/".to_owned(),
                        false,
                    )
                }
                Some(RemoteSource::File(url)) => {
                    let title = format!("[internal] fetch {url}");
                    let operation = Operation::Fetch {
                        url,
                        checksum: checksum.clone(),
                    };
                    (
                        self.source(operation, title),
                        "*".to_owned(),
                        copy.unpack == Some(true),
                    )
                }
                None => {
                    let path = path_in_source(&path, copy.parents);
                    if copy.from.is_none() {
                        let verb = if copy.is_add { "Add" } else { "Copy" };
                        self.check_ignored(&path, &word.range, verb);
                    }
                    let step = from.unwrap_or_else(|| self.context());
                    (step, path, copy.is_add && copy.unpack != Some(false))
                }
            };
            let source = match sources.iter().position(|known| *known == step) {
                Some(known) => known,
                None => {
                    sources.push(step);
                    sources.len() - 1
                }
            };
            items.push(CopyItem::Files {
                source,
                path,
                unpack,
            });
        }
        for heredoc in &copy.heredocs {
            let content = if heredoc.expands {
                let lookup = |name: &str| env.get(name).cloned().flatten();
                let mut variables = Variables::new(reader::HEREDOC_ESCAPE, &lookup, &self.budget);
                match variables.expand(&heredoc.text(), Quotes::Kept) {
                    Ok(content) => content,
                    Err(message) => {
                        self.errors
                            .push(Problem::error(written.range.clone(), message));
                        continue;
                    }
                }
            } else {
                heredoc.text()
            };
            shown.push(format!("<<{}", heredoc.name));
            items.push(CopyItem::Inline {
                name: heredoc.name.clone(),
                content,
            });
        }
        if items.len() > 1 && copy.heredocs.len() > 1 && !destination.ends_with('/') {
            let title = "When using COPY with more than one source file, the destination must be a directory and end with a /";
            self.errors
                .push(Problem::error(written.range.clone(), title));
        }
        let mut created_by = vec![if copy.is_add { "ADD" } else { "COPY" }.to_owned()];
        created_by.extend(copy.parents.then(|| "--parents".to_owned()));
        created_by.extend(owner.as_ref().map(|owner| format!("--chown={owner}")));
        created_by.extend(mode.as_ref().map(|mode| format!("--chmod={mode}")));
        created_by.extend(shown);
        created_by.push(destination.clone());
        let working_dir = &current.state.image.config.working_dir;
        let step = CopyStep {
            items,
            destination: match destination.as_str() {
                // The working directory itself.
                "" | "." => join(working_dir, "./"),
                path => join(working_dir, path),
            },
            owner,
            mode,
            excludes,
            parents: copy.parents,
            link: copy.link,
        };
        self.add_step(
            current,
            Operation::Copy(step),
            &sources,
            created_by.join(" "),
        );
    }

    /// Returns the step for the main context.
    pub(super) fn context(&mut self) -> StepId {
        let title = "[internal] load build context".to_owned();
        self.source(Operation::Context { name: None }, title)
    }
}

/// Normalizes a path relative to the root of a source. `./f`, `/f`, `f/` and `f` are the same file,
/// and must have the same cache key.
fn path_in_source(path: &str, parents: bool) -> String {
    let path = Path::new("/").join(path);
    // With `--parents`, a `.` marks where the kept path begins.
    let path = if parents {
        path
    } else {
        wharfie_syntax::path::clean(&path)
    };
    match path.to_string_lossy().trim_start_matches('/') {
        "" => "/".to_owned(),
        path => path.to_owned(),
    }
}

/// Returns an error if the instruction does not accept this source.
fn misplaced(copy: &Copy, word: &Word, remote: Option<&RemoteSource>) -> Option<Problem> {
    let title = match remote {
        Some(RemoteSource::Git(_)) if !copy.is_add => "source can't be a git ref for COPY",
        Some(RemoteSource::File(_)) if !copy.is_add => "source can't be a URL for COPY",
        None if copy.checksum.is_some() => "checksum requires HTTP(S) or Git sources",
        Some(_) if copy.checksum.is_some() && copy.sources.len() > 1 => {
            "checksum can't be specified for multiple sources"
        }
        _ => return None,
    };
    Some(Problem::error(word.range.clone(), title))
}

/// `755`, `u=rwX,go=rX`
fn is_mode(text: &str) -> bool {
    if text.starts_with(|letter: char| letter.is_ascii_digit()) {
        return u32::from_str_radix(text, 8).is_ok_and(|mode| mode <= 0o7777);
    }
    text.split(',').all(|clause| {
        let who = clause.trim_start_matches(['u', 'g', 'o', 'a']);
        let rest =
            who.trim_start_matches(['+', '-', '=', 'r', 'w', 'x', 'X', 's', 't', 'u', 'g', 'o']);
        who.starts_with(['+', '-', '=']) && rest.is_empty()
    })
}
