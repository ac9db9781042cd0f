//! Describes what remains of a stack that should be removed.

use scheduler::status::StackStatus;

/// Returns a description such as `container shop-web-1 is still running, network shop_default still
/// exists; errors of the node: …`.
pub(super) fn describe(stack: &StackStatus) -> String {
    let containers = stack
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .map(|container| {
            let state = if container.state.is_terminal() {
                "has stopped but still exists"
            } else {
                "has not stopped"
            };
            format!("container {} {state}", container.name)
        });
    let networks = stack
        .networks
        .iter()
        .map(|network| &network.name)
        .chain(&stack.removing_networks)
        .map(|name| format!("network {name} still exists"));
    let volumes = stack
        .volumes
        .iter()
        .filter(|volume| volume.removing)
        .map(|volume| format!("volume {} still exists", volume.name));
    let remaining: Vec<_> = containers.chain(networks).chain(volumes).collect();
    let mut text = if remaining.is_empty() {
        "the node reports no remaining resources".to_owned()
    } else {
        remaining.join(", ")
    };
    if !stack.operation_errors.is_empty() {
        text += &format!("; node errors: {}", stack.operation_errors.join("; "));
    }
    text
}

#[cfg(test)]
mod tests {
    use scheduler::status::ResourceStatus;

    use super::*;
    use crate::progress::testing::parse_stack;

    #[test]
    fn names_all_remaining_resources_and_the_errors_of_the_node() {
        let mut stack = parse_stack("web:running db:complete");
        stack.removing_networks = vec!["shop_back".to_owned()];
        stack.volumes = vec![ResourceStatus {
            users: Vec::new(),
            name: "shop_data".to_owned(),
            removing: true,
        }];
        stack.operation_errors = vec!["volume shop_data: device or resource busy".to_owned()];
        assert_eq!(
            describe(&stack),
            "container shop-web-1 has not stopped, container shop-db-1 has stopped but still exists, \
             network shop_back still exists, volume shop_data still exists; \
             node errors: volume shop_data: device or resource busy"
        );
    }

    #[test]
    fn says_so_if_nothing_is_known_to_remain() {
        assert_eq!(
            describe(&StackStatus::default()),
            "the node reports no remaining resources"
        );
    }
}
