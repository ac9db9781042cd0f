//! Changes the settings for what the managers themselves offer: alerts and the web UI.

use wharfie_model::cluster::ClusterSettings;
use wharfie_model::node::Role;
use wharfie_model::scope::is_domain;

use super::command::ClusterUpdate;
use super::deploy;
use super::error::CommandError;
use crate::state::State;

pub(super) fn update(
    state: &State,
    settings: &mut ClusterSettings,
    update: &ClusterUpdate,
) -> Result<(), CommandError> {
    let receivers = &mut settings.alert_receivers;
    for removed in &update.remove_alert_receivers {
        let count = receivers.len();
        receivers.retain(|it| it.url != *removed && it.host() != removed);
        if receivers.len() == count {
            let known = receivers.iter().map(|it| it.host().to_owned()).collect();
            return Err(CommandError::UnknownAlertReceiver { known });
        }
    }
    for added in &update.add_alert_receivers {
        receivers.retain(|it| it.url != added.url);
        receivers.push(added.clone());
    }
    if let Some(domain) = &update.ui_domain {
        settings.ui_domain = Some(domain.to_ascii_lowercase()).filter(|it| !it.is_empty());
    }
    match &settings.ui_domain {
        Some(domain) if update.ui_domain.is_some() || update.ingress_nodes.is_some() => {
            check_ui_domain(state, settings, domain)
        }
        Some(_) | None => Ok(()),
    }
}

fn check_ui_domain(
    state: &State,
    settings: &ClusterSettings,
    domain: &str,
) -> Result<(), CommandError> {
    let is_address = domain.parse::<std::net::IpAddr>().is_ok();
    if !is_domain(domain) || !domain.contains('.') || is_address {
        let domain = domain.to_owned();
        return Err(CommandError::InvalidUiDomain { domain });
    }
    let label = settings.ingress_label.as_ref();
    let mut managers = state.nodes.values().filter(|it| it.role == Role::Manager);
    if !managers.any(|node| label.is_none_or(|label| label.is_on(node))) {
        return Err(CommandError::NoManagerServesUi);
    }
    let services = state.services.values().filter(|it| it.removal.is_none());
    for service in services {
        deploy::leaves_room_for_ui(domain, &service.spec, &service.to_string(), false)?;
    }
    Ok(())
}
