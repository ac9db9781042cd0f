//! The steps of a build, as the nodes of a graph: what each does, and the results that it uses.

use std::collections::BTreeSet;

use petgraph::graph::{DiGraph, NodeIndex};
use serde::Serialize;
use wharfie_syntax::source_url::SourceUrl;

use super::platform::BuildPlatform;

pub type StepId = NodeIndex;

/// The build graph. Edges point from a result to the steps that use it.
pub type BuildGraph = DiGraph<Step, Use>;

/// The purpose for which a step uses a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    /// The files that the step modifies.
    Root,
    /// The files that the step copies or mounts, with the source's index.
    Source(usize),
}

#[derive(Clone, Debug)]
pub struct Step {
    /// `[build 2/4] RUN make`
    pub title: String,
    /// 1-based lines in the Dockerfile; `None` for steps that no instruction asked for.
    pub lines: Option<(usize, usize)>,
    /// The name of its stage, or its number.
    pub stage: String,
    /// The platform of the image that the step works on, and thus of the programs that it runs.
    pub platform: BuildPlatform,
    pub operation: Operation,
}

/// The operation of a step. Its serialized form is the part of the cache key that the Dockerfile
/// determines, so fields that must not invalidate the cache are skipped.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum Operation {
    /// The files of an image, by the digest of its config.
    Image {
        id: String,
    },
    /// The files of the main context, or of a named one.
    Context {
        name: Option<String>,
    },
    /// A file from the network.
    Fetch {
        url: SourceUrl,
        checksum: Option<String>,
    },
    Git(GitSource),
    Run(RunStep),
    Copy(CopyStep),
    /// Creates a missing directory, owned by this user.
    Workdir {
        path: String,
        user: String,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct GitSource {
    pub url: SourceUrl,
    pub reference: Option<String>,
    pub subdirectory: Option<String>,
    pub checksum: Option<String>,
    pub keep_git_dir: bool,
    pub submodules: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RunStep {
    pub args: Vec<String>,
    /// `NAME=VALUE`, in the order in which they were set.
    pub env: Vec<String>,
    /// Proxy variables: part of the environment, but not of the cache key.
    #[serde(skip)]
    pub proxies: Vec<String>,
    pub working_dir: String,
    pub user: String,
    pub mounts: Vec<Mount>,
    pub network: NetworkKind,
    pub is_insecure: bool,
    /// A script with its own interpreter, as `/dev/pipes/NAME`.
    pub script: Option<(String, String)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum NetworkKind {
    #[default]
    Default,
    None,
    Host,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Mount {
    pub target: String,
    pub kind: MountKind,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum MountKind {
    /// Files from a source, by index. Writes are discarded.
    Bind {
        source: usize,
        path: String,
        writable: bool,
    },
    Cache {
        #[serde(skip)]
        id: String,
        sharing: Sharing,
        /// The cache's initial content: a source index and a path.
        from: Option<(usize, String)>,
        uid: u32,
        gid: u32,
        mode: u32,
        read_only: bool,
    },
    Tmpfs {
        size: Option<u64>,
    },
    Secret {
        id: String,
        env: Option<String>,
        /// False for a secret that is only exposed as a variable.
        is_file: bool,
        required: bool,
        uid: u32,
        gid: u32,
        mode: u32,
    },
    Ssh {
        id: String,
        required: bool,
        uid: u32,
        gid: u32,
        mode: u32,
    },
}

/// The `sharing` mode of a cache mount, for steps that run concurrently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Sharing {
    #[default]
    Shared,
    /// A concurrent step gets a separate copy.
    Private,
    /// A concurrent step waits.
    Locked,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CopyStep {
    pub items: Vec<CopyItem>,
    /// Absolute path; a trailing slash denotes a directory.
    pub destination: String,
    /// `USER[:GROUP]`. If absent, files from a context belong to root, and files from a stage or
    /// archive keep their owner.
    pub owner: Option<String>,
    /// Octal or symbolic.
    pub mode: Option<String>,
    pub excludes: Vec<String>,
    /// Keeps the path of each source below the destination.
    pub parents: bool,
    /// Whether the layer is independent of the layers below it.
    pub link: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum CopyItem {
    /// Paths or wildcards in a source, by index.
    Files {
        source: usize,
        path: String,
        /// Unpacks archives, as `ADD` does.
        unpack: bool,
    },
    /// A file whose content is inlined in the Dockerfile.
    Inline { name: String, content: String },
}

/// Returns the entitlements that a build needs: `network.host`, `security.insecure`.
pub fn entitlements(graph: &BuildGraph) -> BTreeSet<&'static str> {
    let mut needed = BTreeSet::new();
    for step in graph.node_weights() {
        if let Operation::Run(run) = &step.operation {
            needed.extend((run.network == NetworkKind::Host).then_some("network.host"));
            needed.extend(run.is_insecure.then_some("security.insecure"));
        }
    }
    needed
}
