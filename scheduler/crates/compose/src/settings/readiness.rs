//! The `readiness` setting: a URL that tells a load balancer whether to use this node.

use std::net::SocketAddr;
use std::time::Duration;

use wharfie_syntax::value::parse_duration;

use super::{Reader, socket_address};
use crate::document::Node;
use crate::schema::{Schema, supported};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadinessSettings {
    pub address: SocketAddr,
    /// How long the node keeps serving after a drain or a shutdown has made it not ready.
    pub delay: Duration,
}

/// Long enough for three failed checks at HAProxy's default interval of two seconds.
const DEFAULT_DELAY: Duration = Duration::from_secs(10);
/// The systemd unit allows 15 minutes for the whole shutdown.
const MAX_DELAY: Duration = Duration::from_secs(5 * 60);

pub(super) static READINESS: Schema = Schema::Object(&[
    supported("address", &Schema::Text),
    supported("delay", &Schema::Text),
]);

impl Reader<'_> {
    pub(super) fn readiness(&mut self, file: &Node) -> Option<ReadinessSettings> {
        let node = file.get("readiness")?;
        let span = |name: &str| node.get(name).unwrap_or(node).span;
        let address = node.get_str("address").and_then(socket_address);
        let address = address.filter(|address| address.port() != 0);
        if address.is_none() {
            let title = "`readiness` needs an `address` with a port";
            let help = "for example, write `readiness: {address: \"0.0.0.0:9324\"}`";
            self.problems.error(span("address"), title).set_help(help);
        }
        let delay = match node.get_str("delay") {
            Some(text) => parse_duration(text).ok().filter(|it| *it <= MAX_DELAY),
            None => Some(DEFAULT_DELAY),
        };
        if delay.is_none() {
            let title = "`delay` must be a duration from `0s` to `5m`";
            self.problems.error(span("delay"), title);
        }
        Some(ReadinessSettings {
            address: address?,
            delay: delay?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::read;
    use super::super::tests::check_errors;

    #[test]
    fn the_address_is_required_and_the_delay_has_a_default() {
        let settings = |text| read(Path::new("/agent.yaml"), text).unwrap().0.readiness;
        assert_eq!(settings("mtu: 1400"), None);
        let default = settings("readiness: {address: ':9324'}").unwrap();
        assert_eq!(default.address.to_string(), "0.0.0.0:9324");
        assert_eq!(default.delay.as_secs(), 10);
        let own = settings("readiness: {address: '[::]:1', delay: 0s}").unwrap();
        assert!(own.delay.is_zero());
        check_errors(
            "readiness: {delay: 1h}",
            &[
                "`readiness` needs an `address` with a port",
                "`delay` must be a duration from `0s` to `5m`",
            ],
        );
    }
}
