//! Asks the client for its secrets, and for the credentials of remote sources.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bollard_buildkit_proto::moby::buildkit::secrets::v1::{GetSecretRequest, GetSecretResponse};
use tokio::task::JoinSet;
use wharfie_build_input::fetch::SourceCredentials;
use wharfie_model::content::SecretBytes;
use wharfie_syntax::source_url::SourceUrl;

use crate::grpc::Status;
use crate::session::Session;
use crate::ssh;

/// Returns the secrets that the client has. Missing secrets are omitted.
pub(crate) async fn receive(
    session: &Session,
    ids: BTreeSet<String>,
) -> Result<BTreeMap<String, SecretBytes>, Status> {
    let mut secrets = BTreeMap::new();
    for id in ids {
        let request = GetSecretRequest {
            id: id.clone(),
            ..Default::default()
        };
        let method = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
        match session.channel.call(method, &[], request).await {
            Ok(GetSecretResponse { data }) => {
                secrets.insert(id, SecretBytes::new(data));
            }
            // The step decides whether a missing secret is an error.
            Err(error) if error.is_absence() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(secrets)
}

/// Returns the client's credentials for the given URLs. The client's SSH agent is served in
/// `sockets` by a task in `listeners`.
pub(crate) async fn source_credentials(
    session: &Session,
    urls: &[SourceUrl],
    sockets: &Path,
    listeners: &mut JoinSet<()>,
) -> Result<SourceCredentials, Status> {
    let ids = urls
        .iter()
        .flat_map(SourceCredentials::secret_ids)
        .collect();
    let secrets = receive(session, ids).await?;
    let ssh_agent = if urls.iter().all(|url| url.reveal().starts_with("http")) {
        None
    } else {
        ssh::forward(
            &session.channel,
            SourceCredentials::SSH_AGENT_ID,
            sockets,
            listeners,
        )
        .await?
    };
    Ok(SourceCredentials {
        secrets,
        ssh_agent,
        scope: None,
    })
}
