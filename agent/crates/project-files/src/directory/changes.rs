//! Looks at the node's version of each file that has changed in the project, and collects the [decisions](crate::decide).

use std::collections::BTreeSet;
use std::path::Path;

use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::{
    EntryContent, EntryRole, ProjectEntry, ProjectListing, SkippedFiles,
};

use super::record::Record;
use super::tree::{Inherits, Occupancy, Tree};
use crate::Error;
use crate::decide::{self, Action, OnNode, Sent};

/// What it takes to bring a stack directory up to date.
pub(super) struct Changes<'a> {
    /// A directory comes before its contents.
    pub(super) steps: Vec<Step<'a>>,
    /// A directory comes after its contents.
    pub(super) deleted: Vec<FileName>,
    pub(super) new_paths: BTreeSet<String>,
    pub(super) skipped: SkippedFiles,
    /// The record after these changes.
    pub(super) record: Record,
}

/// A file to create or to update.
pub(super) struct Step<'a> {
    pub(super) name: &'a FileName,
    pub(super) entry: &'a ProjectEntry,
    pub(super) inherits: Inherits,
    pub(super) replaces_file: bool,
}

impl Step<'_> {
    pub(super) fn needs_content(&self) -> bool {
        matches!(self.entry.content, EntryContent::File { .. })
    }
}

impl<'a> Changes<'a> {
    pub(super) fn new(
        tree: &Tree,
        record: &Record,
        listing: &'a ProjectListing,
    ) -> Result<Self, Error> {
        let mut changes = Self {
            steps: Vec::new(),
            deleted: Vec::new(),
            new_paths: BTreeSet::new(),
            skipped: SkippedFiles::default(),
            record: record.clone(),
        };
        for written in &record.written {
            if tree.occupancy(written.as_ref())? == Occupancy::Missing {
                changes.record.written.remove(written);
            }
        }
        let mut empty = BTreeSet::new();
        for mounted in listing.digests.keys() {
            let occupancy = tree.occupancy(mounted.as_ref())?;
            changes.add_mounted(mounted, occupancy, listing);
            empty.extend((occupancy == Occupancy::Empty).then_some(Path::new(mounted)));
        }
        for (name, entry) in &listing.entries {
            changes.add_listed(tree, name, entry, empty.contains(name.as_path()))?;
        }
        changes.add_unlisted(tree, listing)?;
        changes.record.written.extend(listing.written.clone());
        changes.record.digests.extend(listing.digests.clone());
        Ok(changes)
    }

    /// A path that has been deleted or emptied on the node gets its configuration again.
    fn add_mounted(&mut self, mounted: &String, occupancy: Occupancy, listing: &ProjectListing) {
        let record = &mut self.record;
        let is_new = match occupancy {
            Occupancy::Missing => true,
            Occupancy::Empty => !record.decided.contains(mounted),
            Occupancy::Occupied => false,
        };
        if (is_new || record.unfinished.contains(mounted)) && listing.written.contains(mounted) {
            self.new_paths.insert(mounted.clone());
        }
        if occupancy != Occupancy::Occupied {
            record.files.retain(|name, _| {
                !name.as_path().starts_with(mounted)
                    || occupancy == Occupancy::Empty && name.as_path() == Path::new(mounted)
            });
        }
    }

    fn add_listed(
        &mut self,
        tree: &Tree,
        name: &'a FileName,
        entry: &'a ProjectEntry,
        is_empty_mount: bool,
    ) -> Result<(), Error> {
        let sent = self.record.files.get(name);
        if sent.is_some_and(|sent| sent.is_current(entry)) {
            // A program that saves its settings when it stops undoes the edit.
            if let Some(replaced) = self.record.replaced.get(name)
                && tree.look(name.as_path())? == OnNode::Has(replaced.clone())
            {
                self.skipped.conflicts.push(name.clone());
            }
        } else {
            let on_node = tree.look(name.as_path())?;
            let inherits = match decide::of_listed(entry, sent, &on_node) {
                // The node has created it for an earlier container.
                Action::Keep if is_empty_mount && sent.is_none() => Some(Inherits::Nothing),
                Action::Keep | Action::Delete => None,
                Action::Create => Some(Inherits::Nothing),
                Action::Update if sent.is_some_and(|sent| sent.has_mode_of(entry)) => {
                    Some(Inherits::OwnerAndMode)
                }
                Action::Update => Some(Inherits::Owner),
                Action::Report => {
                    self.skipped.conflicts.push(name.clone());
                    return Ok(());
                }
            };
            let replaced = (sent.map(|sent| sent.content.clone()))
                .filter(|old| *old != entry.content && entry.role == EntryRole::Configuration);
            self.record.replaced.remove(name);
            (self.record.replaced).extend(replaced.map(|old| (name.clone(), old)));
            self.steps.extend(inherits.map(|inherits| Step {
                name,
                entry,
                inherits,
                replaces_file: matches!(on_node, OnNode::Has(EntryContent::File { .. })),
            }));
        }
        self.record.files.insert(name.clone(), Sent::of(entry));
        Ok(())
    }

    /// Skips the paths that this client lacks altogether, such as the output of a build that it has not run.
    fn add_unlisted(&mut self, tree: &Tree, listing: &ProjectListing) -> Result<(), Error> {
        let is_listed = |name: &Path| {
            listing
                .entries
                .contains_key(&FileName::from(name.to_owned()))
        };
        let mut present = Vec::from_iter(listing.digests.keys().map(Path::new));
        present.retain(|mounted| is_listed(mounted));
        let mut gone = Vec::new();
        for (name, sent) in self.record.files.iter().rev() {
            let path = name.as_path();
            if sent.role == EntryRole::Data
                || listing.entries.contains_key(name)
                || !present.iter().any(|mounted| path.starts_with(mounted))
            {
                continue;
            }
            let is_written = (listing.written.iter()).any(|written| path.starts_with(written));
            match decide::of_unlisted(sent, &tree.look(path)?, is_written) {
                Action::Report => self.skipped.unlisted.push(name.clone()),
                Action::Delete => {
                    self.deleted.push(name.clone());
                    gone.push(name.clone());
                }
                Action::Keep | Action::Create | Action::Update => gone.push(name.clone()),
            }
        }
        for name in gone {
            self.record.files.remove(&name);
        }
        Ok(())
    }
}
