//! Client-side `--dry-run`: a mutating request is described instead of sent.
//!
//! Every request passes through here, so a dry run changes nothing on a node, regardless of what
//! the command does. A request that is not in the table counts as mutating. Multi-step commands
//! describe their steps themselves.

use std::collections::HashMap;

use hyper::Method;
use hyper::body::Bytes;
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;
use serde_json::Value;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_output as output;

use super::{ApiError, Client, escape, url};

/// A request's JSON body, stored as a request extension.
#[derive(Clone)]
pub(super) struct JsonBody(pub(super) Bytes);

/// What a request would do.
pub(super) struct Change {
    /// Text that completes the sentence "would …".
    text: String,
    requires: Precondition,
}

/// The conditions under which the node would accept a request, as far as a client can check them.
enum Precondition {
    None,
    /// A `GET` of each of these paths succeeds.
    Exists(Vec<String>),
    /// The container at this path is not running.
    Stopped(String),
    /// The volume at this path exists, and no container uses it.
    UnusedVolume {
        path: String,
        name: String,
    },
}

impl Change {
    /// Describes a request, or returns `None` if it is read-only.
    pub(super) fn of(method: &Method, target: &str, body: Option<&JsonBody>) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parts: Vec<String> = path.split('/').skip(1).map(unescape).collect();
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let body = body.and_then(|body| serde_json::from_slice(&body.0).ok());
        let request = Request {
            method: method.as_str(),
            path,
            parts: &parts,
            query: pairs.map(|(key, value)| (key, unescape(value))).collect(),
            body: body.unwrap_or_default(),
        };
        (!request.is_read_only()).then(|| Self {
            text: request.describe(),
            requires: request.precondition(),
        })
    }

    /// Prints the change and returns [`ApiError::DryRun`], or returns the reason why the node would
    /// reject it.
    pub(super) async fn report(self, client: &Client) -> ApiError {
        match self.requires.check(client).await {
            Ok(()) => {
                output::would(&self.text);
                ApiError::DryRun
            }
            Err(error) => error,
        }
    }
}

impl Precondition {
    async fn check(&self, client: &Client) -> Result<(), ApiError> {
        let conflict = match self {
            Self::None => None,
            Self::Exists(paths) => {
                for path in paths {
                    client.look_up::<IgnoredAny>(path).await?;
                }
                None
            }
            Self::Stopped(path) => {
                let container: ContainerInspect = client.look_up(path).await?;
                let name = container.name.trim_start_matches('/');
                (container.state.running).then(|| format!("container `{name}` is running"))
            }
            Self::UnusedVolume { path, name } => {
                client.look_up::<IgnoredAny>(path).await?;
                let filters = Value::from_iter([("volume", vec![name.as_str()])]).to_string();
                let path = url("/containers/json", &[("all", "1"), ("filters", &filters)]);
                let users: Vec<ContainerSummary> = client.look_up(&path).await?;
                let user = users.first();
                user.map(|user| format!("volume `{name}` is used by container `{}`", user.name()))
            }
        };
        conflict.map_or(Ok(()), |message| {
            Err(ApiError::Refused {
                status: 409,
                message,
                hint: None,
            })
        })
    }
}

struct Request<'a> {
    method: &'a str,
    path: &'a str,
    parts: &'a [&'a str],
    query: HashMap<&'a str, String>,
    body: Value,
}

impl Request<'_> {
    fn is_read_only(&self) -> bool {
        let is_unset = |key: &str| matches!(self.body[key], Value::Null | Value::Bool(false));
        match (self.method, self.parts) {
            // Backups stop containers.
            ("GET", ["x", "volumes", _, "archive"] | ["x", "cluster", "backup"]) => false,
            ("GET" | "HEAD", _)
            | ("POST", ["x", "stacks", _, "plan", ..] | ["containers", _, "wait"]) => true,
            ("POST", ["x", "snapshots", "restore"] | ["x", "stacks", _, "restore"]) => {
                !is_unset("preview")
            }
            ("POST", ["x", "cluster", "tokens" | "lock"]) => {
                is_unset("rotate") && self.body["autolock"].is_null()
            }
            _ => false,
        }
    }

    fn parameter(&self, key: &str) -> &str {
        self.query.get(key).map_or("", String::as_str)
    }

    /// Returns a body field that is a string or an array of strings.
    fn field(&self, key: &str) -> String {
        let value = &self.body[key];
        let items = value.as_array().into_iter().flatten();
        let texts = items.chain([value]).filter_map(Value::as_str);
        texts.collect::<Vec<_>>().join(" ")
    }

    /// Returns `NAME:TAG` from the query.
    fn image(&self, key: &str) -> String {
        match (self.parameter(key), self.parameter("tag")) {
            (name, "") => name.to_owned(),
            (name, digest) if digest.contains(':') => format!("{name}@{digest}"),
            (name, tag) => format!("{name}:{tag}"),
        }
    }

    fn describe(&self) -> String {
        let text = match (self.method, self.parts) {
            ("POST", ["containers", "create"]) => {
                let (image, name) = (self.field("Image"), self.parameter("name"));
                format!("create container {name} from image {image}").replace("  ", " ")
            }
            ("POST", ["containers", name, "exec"]) => {
                format!("run `{}` in container {name}", self.field("Cmd"))
            }
            ("POST", ["containers", name, "rename"]) => {
                format!("rename container {name} to {}", self.parameter("name"))
            }
            ("POST", ["containers", name, "attach"]) => format!("attach to container {name}"),
            ("POST", ["containers", name, verb]) => format!("{verb} container {name}"),
            ("POST", ["commit"]) => {
                let container = self.parameter("container");
                format!(
                    "commit container {container} as image {}",
                    self.image("repo")
                )
            }
            ("POST", ["images", "create"]) if self.parameter("fromImage").is_empty() => {
                format!("import image {}", self.image("repo"))
            }
            ("POST", ["images", "create"]) => format!("pull {}", self.image("fromImage")),
            ("POST", ["images", "load"]) => "load the images in the archive".to_owned(),
            ("POST", ["images", name @ .., "tag"]) => {
                format!("tag image {} as {}", name.join("/"), self.image("repo"))
            }
            ("POST", ["images", name @ .., "push"]) => match self.parameter("tag") {
                "" => format!("push all tags of {}", name.join("/")),
                tag => format!("push {}:{tag}", name.join("/")),
            },
            ("POST", ["networks", name, "connect"]) => {
                format!(
                    "connect container {} to network {name}",
                    self.field("Container")
                )
            }
            ("POST", ["networks", name, "disconnect"]) => {
                format!(
                    "disconnect container {} from network {name}",
                    self.field("Container")
                )
            }
            ("POST", [kinds, "create"]) => {
                format!("create {} {}", singular(kinds), self.field("Name"))
            }
            ("POST", ["swarm", "unlock"]) => "unlock this node".to_owned(),
            ("DELETE", ["x", "ui", kinds, name] | ["x", kinds, name]) => {
                format!("remove {} {name}", singular(kinds))
            }
            (_, ["x", parts @ ..]) => self.describe_own(parts),
            ("DELETE", [kinds, name @ ..]) => {
                format!("remove {} {}", singular(kinds), name.join("/"))
            }
            _ => self.verbatim(),
        };
        text.trim_end().to_owned()
    }

    /// Describes a request under `/x/`.
    fn describe_own(&self, parts: &[&str]) -> String {
        match (self.method, parts) {
            (_, ["stacks", _, "jobs", service]) => format!("run job {service}"),
            (_, ["stacks", stack, "pause_rollout"]) => {
                format!("pause the rollout of project {stack}")
            }
            (_, ["stacks", stack, "resume_rollout"]) => {
                format!("resume the rollout of project {stack}")
            }
            ("GET", ["volumes", name, "archive"]) => format!("back up volume {name}"),
            (_, ["volumes", name, "archive"]) => {
                format!("replace the data of volume {name} with the backup")
            }
            (_, ["volumes", "adopt"]) => {
                let (name, node) = (self.field("name"), self.field("node"));
                format!("use the files on node {node} as the data of {name}")
            }
            (_, ["volumes", "discard"]) => {
                format!("discard the lost data of {}", self.field("name"))
            }
            (_, ["volumes", "move"]) => {
                format!(
                    "move volumes {} to node {}",
                    self.field("volumes"),
                    self.field("node")
                )
            }
            (_, ["stacks", stack, "variables"]) => {
                format!("change the variables of project {stack}")
            }
            (_, [kind @ ("secrets" | "configs")]) => {
                format!(
                    "replace {} {}",
                    kind.trim_end_matches('s'),
                    self.field("Name")
                )
            }
            (_, ["sources"]) => format!("add source {}", self.field("name")),
            (_, ["sources", name, verb]) => format!("{verb} source {name}"),
            ("PUT", ["repository"]) => "set the backup repository".to_owned(),
            (_, ["repository"]) => "unset the backup repository".to_owned(),
            (_, ["snapshots"]) => "take snapshots".to_owned(),
            (_, ["nodes", name, "fence"]) => format!("fence node {name}"),
            (_, ["ui", "tokens"]) => format!("create token {}", self.field("name")),
            (_, ["nodes", name]) => match self.field("role").as_str() {
                "" => format!("update node {name}"),
                role => format!("make node {name} a {role}"),
            },
            (_, ["cluster", verb @ ("join" | "leave" | "restore" | "recover")]) => {
                format!("{verb} the cluster")
            }
            (_, ["cluster", "init"]) => "initialize a cluster".to_owned(),
            (_, ["cluster", "backup"]) => "back up the cluster".to_owned(),
            (_, ["cluster", "tokens"]) => "rotate the join token".to_owned(),
            (_, ["cluster", "ca"]) => "rotate the root CA".to_owned(),
            (_, ["cluster", "lock"]) => "change the unlock key".to_owned(),
            (_, ["cluster", "settings"]) => "update the cluster settings".to_owned(),
            _ => self.verbatim(),
        }
    }

    fn verbatim(&self) -> String {
        format!("send {} {}", self.method, self.path)
    }

    fn precondition(&self) -> Precondition {
        let is_forced = self.parameter("force") == "1";
        let path = self.path;
        let parent = path.rsplit_once('/').map_or(path, |(parent, _)| parent);
        match (self.method, self.parts) {
            ("DELETE", ["containers", _]) if !is_forced => {
                Precondition::Stopped(format!("{path}/json"))
            }
            ("DELETE", ["volumes", name]) => Precondition::UnusedVolume {
                path: path.to_owned(),
                name: (*name).to_owned(),
            },
            ("DELETE", ["containers" | "images", ..]) => {
                Precondition::Exists(vec![format!("{path}/json")])
            }
            ("DELETE", ["networks" | "secrets" | "configs", _]) | (_, ["x", "nodes", _]) => {
                Precondition::Exists(vec![path.to_owned()])
            }
            ("POST", ["containers", _, _] | ["images", _, .., "tag"]) => {
                Precondition::Exists(vec![format!("{parent}/json")])
            }
            ("POST", ["networks", _, _]) => {
                let container = format!("/containers/{}/json", escape(&self.field("Container")));
                Precondition::Exists(vec![parent.to_owned(), container])
            }
            ("POST", ["x", "volumes", "move" | "adopt"]) => {
                let volumes = self.field("volumes");
                let volumes = volumes.split_whitespace();
                let volumes = volumes.map(|name| format!("/volumes/{}", escape(name)));
                let node = format!("/x/nodes/{}", escape(&self.field("node")));
                Precondition::Exists(volumes.chain([node]).collect())
            }
            _ => Precondition::None,
        }
    }
}

fn singular(kinds: &str) -> &str {
    kinds.strip_suffix('s').unwrap_or(kinds)
}

/// The inverse of [`escape`].
fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(request: &str, body: &'static str, expected: &str) {
        let (method, target) = request.split_once(' ').unwrap();
        let body = JsonBody(Bytes::from_static(body.as_bytes()));
        let change = Change::of(&method.parse().unwrap(), target, Some(&body));
        assert_eq!(
            change.map(|change| change.text).unwrap_or_default(),
            expected
        );
    }

    #[test]
    fn sends_only_requests_that_change_nothing() {
        check("GET /volumes", "", "");
        check("POST /x/stacks/a/plan/stop", "{}", "");
        check("POST /x/cluster/tokens", r#"{"rotate":null}"#, "");
        check(
            "POST /x/cluster/tokens",
            r#"{"rotate":"worker"}"#,
            "rotate the join token",
        );
        check(
            "POST /x/cluster/lock",
            r#"{"autolock":false}"#,
            "change the unlock key",
        );
        check("GET /x/volumes/v/archive?pause=0", "", "back up volume v");
        check("PATCH /new/kind", "", "send PATCH /new/kind");
    }

    #[test]
    fn names_the_object_of_a_change() {
        check("DELETE /images/a/b%3A1?force=0", "", "remove image a/b:1");
        check("DELETE /x/nodes/n", "", "remove node n");
        check("POST /volumes/create", r#"{"Name":"v"}"#, "create volume v");
        check(
            "POST /images/create?fromImage=a%2Fb&tag=1",
            "",
            "pull a/b:1",
        );
    }
}
