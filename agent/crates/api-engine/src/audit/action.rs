//! Decides which endpoints are audited, and what their entries call them. Pure.
//!
//! Both follow from the endpoint's declaration, so a new endpoint cannot be forgotten. Only exceptions are listed.

use crate::endpoint::{
    ClusterEndpoint, ContainerEndpoint, DataEndpoint, Endpoint, ExecEndpoint, HostEndpoint,
    ImageEndpoint, SwarmEndpoint, SystemEndpoint,
};

/// The last words of variants that name their object better than their group does: `CreateSecret` is `secret.create`.
const OBJECTS: [&str; 9] = [
    "config",
    "node",
    "repository",
    "secret",
    "service",
    "snapshot",
    "source",
    "token",
    "volume",
];

/// Returns whether requests are recorded even if they are not refused. `is_change` is what the request itself suggests:
/// it has a method other than `GET` or `HEAD`, or it opens a stream in both directions.
pub(super) fn is_audited(endpoint: &Endpoint, is_change: bool) -> bool {
    use ContainerEndpoint as Container;
    use DataEndpoint as Data;
    match endpoint {
        // These hand out credentials or files.
        Endpoint::Swarm(SwarmEndpoint::Inspect | SwarmEndpoint::UnlockKey)
        | Endpoint::Cluster(ClusterEndpoint::Backup)
        | Endpoint::Container(Container::GetArchive { .. } | Container::Export { .. })
        | Endpoint::Image(ImageEndpoint::Save { .. } | ImageEndpoint::SaveMany)
        | Endpoint::Data(Data::BackUpVolume { .. } | Data::ImageFiles)
        | Endpoint::Data(Data::ImageArchive | Data::TransferImage) => true,
        // These change nothing.
        Endpoint::Container(Container::Wait { .. } | Container::Resize { .. })
        | Endpoint::Exec(ExecEndpoint::Resize { .. })
        | Endpoint::Data(Data::ImageInventory)
        | Endpoint::Host(HostEndpoint::Paths) => false,
        // These are steps of an exec or a build, which has an entry of its own.
        Endpoint::Exec(ExecEndpoint::Start { .. })
        | Endpoint::System(SystemEndpoint::BuildkitSession)
        | Endpoint::Data(Data::OpenBuildContext | Data::UploadBuildContext { .. }) => false,
        _ => is_change && !endpoint.path().split('/').any(|segment| segment == "plan"),
    }
}

/// Returns the name of the action, such as `stack.deploy`.
pub(super) fn name(endpoint: &Endpoint) -> String {
    let exception = match endpoint {
        Endpoint::Container(ContainerEndpoint::CreateExec { .. }) => "container.exec",
        Endpoint::System(SystemEndpoint::Commit) => "container.commit",
        Endpoint::System(SystemEndpoint::Auth) => "system.login",
        Endpoint::System(SystemEndpoint::Build | SystemEndpoint::BuildkitGrpc)
        | Endpoint::Data(DataEndpoint::Build) => "image.build",
        Endpoint::Cluster(ClusterEndpoint::JoinTokens) => "cluster.join_tokens",
        _ => return derived_name(endpoint),
    };
    exception.to_owned()
}

/// Returns the parameters of the path, such as `shop/web`.
pub(super) fn target(endpoint: &Endpoint) -> String {
    match endpoint {
        // Whoever knows the ID of an exec instance can start it.
        Endpoint::Exec(_) => String::new(),
        _ => endpoint.parameters().join("/"),
    }
}

fn derived_name(endpoint: &Endpoint) -> String {
    let (group, variant) = endpoint.names();
    let verb = snake_case(variant);
    if let Some((verb, last)) = verb.rsplit_once('_')
        && let object = last.strip_suffix('s').unwrap_or(last)
        && OBJECTS.contains(&object)
    {
        return format!("{object}.{verb}");
    }
    format!("{}.{verb}", snake_case(group))
}

fn snake_case(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push('_');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::endpoint::ApiPath;

    /// Returns the action and the target of a request, or `-` if it is not audited.
    fn describe(method: &str, path: &str) -> String {
        let method: Method = method.parse().unwrap();
        let endpoint = ApiPath::parse(path).unwrap().endpoint(&method).unwrap();
        if !is_audited(&endpoint, !method.is_safe()) {
            return "-".to_owned();
        }
        let text = format!("{} {}", name(&endpoint), target(&endpoint));
        text.trim_end().to_owned()
    }

    /// Users filter by these names, so renaming a variant must not change them unnoticed.
    #[test]
    fn actions_have_the_documented_names() {
        for line in [
            "PUT /x/stacks/shop stack.deploy shop",
            "POST /x/stacks/shop/down stack.down shop",
            "POST /x/stacks/shop/jobs/report stack.run_job shop/report",
            "POST /containers/web/exec container.exec web",
            "GET /containers/web/archive container.get_archive web",
            "POST /v1.44/secrets/create secret.create",
            "POST /services/web/update service.update web",
            "DELETE /x/nodes/beta node.delete beta",
            "DELETE /images/a/b:1 image.delete a/b:1",
            "POST /x/build image.build",
            "POST /x/volumes/move volume.move",
            "POST /x/ui/tokens token.create",
            "POST /x/cluster/tokens cluster.join_tokens",
            "GET /x/cluster/backup cluster.backup",
            "POST /x/stacks/plan/stop stack.stop plan",
            "POST /x/stacks/shop/plan/stop -",
            "GET /containers/json -",
        ] {
            let words: Vec<&str> = line.splitn(3, ' ').collect();
            assert_eq!(describe(words[0], words[1]), words[2]);
        }
    }

    /// A read that tokens may not make is likely to reveal something.
    #[test]
    fn every_download_that_tokens_may_not_make_is_audited() {
        let rows = include_str!("../endpoint/policies.txt").lines();
        let rows = rows.map(|row| row.split_whitespace().collect::<Vec<_>>());
        let downloads = ["archive", "backup", "export", "files", "get"];
        let mut count = 0;
        for row in rows.filter(|row| row[0] == "GET") {
            if downloads.iter().any(|last| row[1].ends_with(last)) {
                let path = row[1].replace(['{', '*', '}'], "");
                assert_ne!(describe("GET", &path), "-", "{path}");
                count += 1;
            }
        }
        assert!(count >= 8);
    }
}
