//! Reads `context` in the top-level `x-wharfie`: the cluster that the project is meant for.
//!
//! The user's own files are merged a second time, by themselves. The merged tree of all files does not tell what a
//! fetched file has replaced or reset.

use std::path::Path;

use super::Assembler;
use crate::document::Node;
use crate::merge::{merge, remove_merge_tags};
use crate::project::FileContext;
use crate::schema::file::FILE;

impl Assembler<'_> {
    /// Records the `x-wharfie` of a document, in the order in which documents are merged.
    pub(super) fn record_settings(&mut self, file: &Path, settings: Node) {
        if (self.fetched_directories.iter()).any(|root| file.starts_with(root)) {
            return;
        }
        let span = settings.span;
        let earlier = self.local_settings.take();
        let earlier = earlier.unwrap_or_else(|| Node::map([], span));
        let document = Node::map([("x-wharfie", settings)], span);
        self.local_settings = Some(merge(&FILE, earlier, document));
    }

    /// Returns the context that the merged files name.
    pub(crate) fn file_context(&mut self, model: &Node) -> Option<FileContext> {
        let mut local = self.local_settings.take();
        local.iter_mut().for_each(remove_merge_tags);
        let (own, merged) = (local.as_ref().and_then(context), context(model));
        if let Some(own) = own
            && merged.is_none_or(|merged| merged.as_str() != own.as_str())
        {
            self.problems
                .error(own.span, "a fetched file overrides this `context`")
                .set_help("name the fetched file first, so that your own file overrides it");
            return None;
        }
        let node = merged?;
        // An unset variable must not send the project to the current context.
        let Some(name) = node.as_str().filter(|name| !name.is_empty()) else {
            self.problems
                .error(node.span, "`context` must be the name of a context")
                .set_help("`wharfie context ls` lists them; `default` is the node on this host");
            return None;
        };
        Some(FileContext {
            name: name.to_owned(),
            is_fetched: own.is_none(),
        })
    }
}

fn context(model: &Node) -> Option<&Node> {
    model.get("x-wharfie")?.get("context")
}
