//! Reads `context` in the top-level `x-wharfie`: the cluster that the project is meant for.

use super::Assembler;
use crate::document::Node;
use crate::project::FileContext;

impl Assembler<'_> {
    /// Returns the context that the merged files name.
    pub(crate) fn file_context(&mut self, model: &Node) -> Option<FileContext> {
        let node = model.get("x-wharfie")?.get("context")?;
        // An unset variable must not send the project to the current context.
        let Some(name) = node.as_str().filter(|name| !name.is_empty()) else {
            self.problems
                .error(node.span, "`context` must be the name of a context")
                .set_help("`wharfie context ls` lists them; `default` is the node on this host");
            return None;
        };
        let is_fetched = self.problems.path(node.span).is_some_and(|file| {
            let mut roots = self.fetched_directories.iter();
            roots.any(|root| file.starts_with(root))
        });
        Some(FileContext {
            name: name.to_owned(),
            is_fetched,
        })
    }
}
