//! The settings `trusted-proxies` and `proxy-protocol`: what is in front of the node's HTTP ingress.

use wharfie_model::route_rules::TrustedProxies;

use super::Reader;
use crate::document::Node;

impl Reader<'_> {
    pub(super) fn trusted_proxies(&mut self, file: &Node) -> TrustedProxies {
        let mut proxies = TrustedProxies {
            proxy_protocol: file.get_bool("proxy-protocol").unwrap_or_default(),
            ..TrustedProxies::default()
        };
        let items = file.get("trusted-proxies").map(Node::items);
        for item in items.unwrap_or_default() {
            match item.as_str().and_then(|it| it.strip_prefix("service:")) {
                Some(name) => proxies.services.extend(self.proxy_service(item, name)),
                None => (proxies.networks).extend(self.network(item, "trusted-proxies")),
            }
        }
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

    /// Reads `STACK/SERVICE`.
    fn proxy_service(&mut self, item: &Node, name: &str) -> Option<(String, String)> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        let is_name = |part: &str| !part.is_empty() && part.chars().all(is_allowed);
        match name.split_once('/') {
            Some((stack, service)) if is_name(stack) && is_name(service) => {
                Some((stack.to_owned(), service.to_owned()))
            }
            _ => {
                let title = format!("`{name}` does not name a stack and a service");
                (self.problems.error(item.span, title)).set_help("write `service:STACK/SERVICE`");
                None
            }
        }
    }
}
