//! Resolves the entries of `services`.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::service::ServiceSpec;

use super::{Contents, Resolver, deploy, files, text, text_map};
use crate::document::Node;

impl Resolver<'_> {
    pub(super) fn services(
        &mut self,
        secrets: &Contents,
        configs: &Contents,
    ) -> BTreeMap<String, ServiceSpec> {
        let model = self.model;
        let services = model.get("services").into_iter().flat_map(Node::entries);
        let services = services
            .map(|(name, entry)| {
                (
                    name.to_owned(),
                    self.service(name, &entry.node, secrets, configs),
                )
            })
            .collect();
        self.check_redirects(&services);
        services
    }

    /// Reports runtimes other than our own, which goes by several names because it replaces runc.
    fn runtime(&mut self, service: &Node) {
        const OWN: [&str; 4] = ["wharfie", "runc", "io.containerd.runc.v2", ""];
        let Some(node) = service.get("runtime") else {
            return;
        };
        let text = node.as_str().unwrap_or_default();
        if !OWN.contains(&text) {
            let title = format!("the runtime `{text}` is not supported");
            let help = "remove it: containers run under wharfie's own runtime";
            self.problems.unsupported(node.span, title).set_help(help);
        }
    }

    fn service(
        &mut self,
        name: &str,
        node: &Node,
        secrets: &Contents,
        configs: &Contents,
    ) -> ServiceSpec {
        self.runtime(node);
        self.check_templates(node);
        let container = self.container(name, node);
        let routes = self.routes(node, &container);
        self.check_route_users(node, secrets);
        let schedule = self.schedule(node);
        self.check_awaited_schedules(name, node);
        ServiceSpec {
            node_limit: None,
            name: name.to_owned(),
            container: Arc::new(container),
            mode: deploy::mode_of(node, schedule.as_deref()),
            container_name: text(node, "container_name"),
            depends_on: deploy::dependencies(node, &|name| self.is_active(name)),
            restart: self.restart_policy(node, schedule.as_deref()),
            update: deploy::update_config(node, "update_config"),
            rollback: deploy::update_config(node, "rollback_config"),
            policy: self.policy(node),
            endpoint_mode: deploy::endpoint_mode(node),
            routes,
            placement: self.placement(node),
            schedule,
            volume_templates: BTreeMap::new(),
            labels: node
                .get("deploy")
                .map(|deploy| text_map(deploy, "labels"))
                .unwrap_or_default(),
            attach: node.get_bool("attach").unwrap_or(true),
            content_digest: files::digest(node, secrets, configs),
            pre_start_of: None,
            per_replica: false,
            force_update: 0,
            is_from_swarm: false,
            author: None,
        }
    }
}
