//! Decides what happens to one file, from the project's version, the one that was last sent, and the node's. Pure.

use serde::{Deserialize, Serialize};
use wharfie_api_types::x::project_files::{EntryContent, EntryRole, ProjectEntry};

use crate::comparable_mode;

/// The version of a file that a client has last sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent {
    pub(crate) content: EntryContent,
    pub(crate) role: EntryRole,
    mode: u32,
}

/// What the node has under a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OnNode {
    Missing,
    Has(EntryContent),
    /// A special file, or something other than a directory on the way to the name.
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Keep,
    Create,
    /// Replaces the content or the permissions.
    Update,
    Delete,
    /// Keeps the node's file, and tells the user.
    Report,
}

impl Sent {
    pub(crate) fn of(entry: &ProjectEntry) -> Self {
        Self {
            content: entry.content.clone(),
            role: entry.role,
            mode: comparable_mode(entry.mode),
        }
    }

    pub(crate) fn has_mode_of(&self, entry: &ProjectEntry) -> bool {
        self.mode == comparable_mode(entry.mode)
    }

    /// Returns whether the project's file is still this one. Whatever the program has done to it then stands.
    pub(crate) fn is_current(&self, entry: &ProjectEntry) -> bool {
        self.content == entry.content && self.has_mode_of(entry)
    }
}

/// Decides about a file of the project that is not [current](Sent::is_current).
pub(crate) fn of_listed(wanted: &ProjectEntry, sent: Option<&Sent>, on_node: &OnNode) -> Action {
    let content = match on_node {
        OnNode::Missing => return Action::Create,
        OnNode::Blocked => return Action::Report,
        OnNode::Has(content) => content,
    };
    if *content == wanted.content {
        let has_new_mode = sent.is_some_and(|sent| !sent.has_mode_of(wanted));
        return if has_new_mode {
            Action::Update
        } else {
            Action::Keep
        };
    }
    let is_untouched = sent.is_some_and(|sent| sent.content == *content);
    if is_untouched && ![content, &wanted.content].contains(&&EntryContent::Directory) {
        Action::Update
    } else {
        Action::Report
    }
}

/// Decides about a file that was sent, and that the project no longer lists.
pub(crate) fn of_unlisted(sent: &Sent, on_node: &OnNode, is_written: bool) -> Action {
    match on_node {
        OnNode::Missing | OnNode::Blocked => Action::Keep,
        OnNode::Has(content)
            if *content == sent.content && sent.role == EntryRole::ReadOnly && !is_written =>
        {
            Action::Delete
        }
        OnNode::Has(EntryContent::Directory) => Action::Keep,
        OnNode::Has(_) => Action::Report,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `/` is a directory, and any other text is the content of a file.
    fn entry(text: &str) -> ProjectEntry {
        let (size, digest) = (1, text.to_owned());
        ProjectEntry {
            content: match text {
                "/" => EntryContent::Directory,
                _ => EntryContent::File { size, digest },
            },
            role: EntryRole::Configuration,
            mode: 0o644,
            owner: (0, 0),
            modified: 0,
        }
    }

    #[test]
    fn only_a_file_that_the_program_has_left_alone_is_replaced() {
        for (wanted, sent, on_node, expected) in [
            ("b", "a", "a", Action::Update),
            ("b", "a", "b", Action::Keep),
            ("b", "a", "c", Action::Report),
            ("b", "a", "", Action::Create),
            ("b", "", "a", Action::Report),
            ("b", "", "b", Action::Keep),
            ("b", "/", "/", Action::Report),
            ("/", "a", "a", Action::Report),
        ] {
            let sent = (!sent.is_empty()).then(|| Sent::of(&entry(sent)));
            let found = match on_node {
                "" => OnNode::Missing,
                text => OnNode::Has(entry(text).content),
            };
            let action = of_listed(&entry(wanted), sent.as_ref(), &found);
            assert_eq!(action, expected, "{wanted} {sent:?} {on_node}");
        }
    }
}
