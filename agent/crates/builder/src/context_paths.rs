//! Determines which context paths a build reads, so that the client sends only those.

use std::collections::BTreeSet;

use petgraph::visit::EdgeRef as _;
use wharfie_build_input::BuildRequest;
use wharfie_dockerfile::Dockerfile;
use wharfie_dockerfile::plan::{BuildGraph, Operation, Use};

use super::key::reads;
use super::{BuildError, Builder};

impl Builder {
    /// Returns the relative paths that a build reads. They may contain wildcards, and an empty path
    /// means the whole context.
    ///
    /// Base images contribute variables and `ONBUILD` instructions, so they are pulled now and not
    /// again by the build.
    pub async fn context_paths(
        &self,
        request: &mut BuildRequest,
    ) -> Result<Vec<String>, BuildError> {
        let file = Dockerfile::parse(request.dockerfile.clone(), &request.text);
        let mut paths = BTreeSet::new();
        for request in request.by_platform() {
            // The build itself shows the warnings.
            let options = request.options()?;
            let (plan, _) = self.plan(&file, &options, &request, &drop).await?;
            paths.extend(read_paths(&plan.graph));
        }
        request.pull = false;
        Ok(paths.into_iter().collect())
    }
}

fn read_paths(graph: &BuildGraph) -> Vec<String> {
    let mut paths = Vec::new();
    for edge in graph.edge_references() {
        if !matches!(
            graph[edge.source()].operation,
            Operation::Context { name: None }
        ) {
            continue;
        }
        let mut reads = reads(&graph[edge.target()].operation);
        reads.retain(|read| *edge.weight() == Use::Source(read.source));
        if reads.is_empty() {
            // The step uses the context in another way.
            paths.push(String::new());
        }
        paths.extend(reads.iter().map(|read| covering_path(read.path)));
    }
    paths
}

/// Returns a path without `.` and `..`, truncated before any name that a client could match
/// differently than a step does.
fn covering_path(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => _ = names.pop(),
            name => names.push(name),
        }
    }
    let is_plain = |name: &&str| {
        !name.contains(['[', '\\', '!']) && !name.contains("**") && name.trim() == *name
    };
    Vec::from_iter(names.into_iter().take_while(is_plain)).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_covers_at_least_what_the_step_reads() {
        for (written, sent) in [
            (".", ""),
            ("/src/./a/", "src/a"),
            ("../a/../*.json", "*.json"),
            ("src/**/x", "src"),
            ("!a", ""),
        ] {
            assert_eq!(covering_path(written), sent);
        }
    }
}
