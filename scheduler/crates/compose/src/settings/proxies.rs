//! The settings `trusted-proxies` and `proxy-protocol`: what is in front of the node's HTTP ingress.

use wharfie_model::route_rules::TrustedProxies;

use super::Reader;
use crate::document::Node;

impl Reader<'_> {
    pub(super) fn trusted_proxies(&mut self, file: &Node) -> TrustedProxies {
        let proxies = TrustedProxies {
            networks: self.networks(file, "trusted-proxies"),
            proxy_protocol: file.get_bool("proxy-protocol").unwrap_or_default(),
        };
        if let Some(node) = file.get("proxy-protocol")
            && proxies.proxy_protocol
            && proxies.is_empty()
        {
            self.problems
                .error(node.span, "`proxy-protocol` needs `trusted-proxies`")
                .set_help("list the addresses of the load balancers that send the header");
        }
        proxies
    }
}
