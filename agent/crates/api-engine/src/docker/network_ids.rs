//! Network and endpoint IDs that Docker clients expect but that are not in the cluster state.

use wharfie_model::network::{Attachment, Network};
use wharfie_model::sha256::Sha256;

/// Returns the ID of a predefined network. Other networks' IDs never have this form.
pub fn predefined_id(name: &str) -> String {
    hex::encode(format!("{name:-<32}"))
}

/// Derives an endpoint ID from the network and the address. Docker uses a random ID for each
/// endpoint.
pub(super) fn endpoint_id(network: &Network, attachment: &Attachment) -> String {
    hex::encode(Sha256::digest(format!(
        "{}/{}",
        network.id, attachment.address
    )))
}
