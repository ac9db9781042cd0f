//! No input stops a manager, and a manager can do without a stack.

use std::sync::Arc;

use wharfie_model::container::FileGrant;
use wharfie_model::content::ContentSpec;
use wharfie_model::stack::Stack;

use super::world::{World, node, stack};
use crate::control_plane::excluded::ExcludedStacks;
use crate::control_plane::{
    Command, CommandError, DeployOptions, Input, check_limits, contain_panic,
};

fn with_variable(shorthand: &str, value: &str) -> Stack {
    let mut stack = stack("shop", shorthand);
    let container = Arc::make_mut(&mut stack.services.get_mut("web").unwrap().container);
    (container.environment).insert("A".to_owned(), Some(value.to_owned()));
    stack
}

fn with_template(shorthand: &str, content: &str) -> Stack {
    let mut stack = stack("shop", shorthand);
    let config = ContentSpec {
        name: "shop_c".to_owned(),
        content: Some(content.into()),
        is_template: true,
        ..ContentSpec::default()
    };
    stack.configs.insert("c".to_owned(), config);
    let grant = r#"{"source": "shop_c", "target": "/c", "uid": 0, "gid": 0, "mode": 0}"#;
    let container = Arc::make_mut(&mut stack.services.get_mut("web").unwrap().container);
    container.configs = vec![serde_json::from_str::<FileGrant>(grant).unwrap()];
    stack
}

fn deploy(world: &mut World, stack: Stack) -> Result<(), CommandError> {
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).map(drop)
}

#[test]
fn a_template_over_its_budget_is_refused_before_the_commit() {
    let long = "{{range 50000}}x{{end}}{{.Task.Slot}}";
    for stack in [with_variable("web v1", long), with_template("web v1", long)] {
        let mut world = World::new();
        let error = deploy(&mut world, stack).unwrap_err();
        assert!(
            matches!(error, CommandError::TemplateOverBudget { .. }),
            "{error}"
        );
        assert!(world.plane.state().stacks.is_empty());
    }
}

#[test]
fn a_template_that_is_expensive_for_one_slot_fails_that_container() {
    let mut world = World::new();
    let value = r#"{{if eq .Task.Slot "2"}}{{range 50000}}x{{end}}{{end}}"#;
    deploy(&mut world, with_variable("web v1 x2", value)).unwrap();
    let assignment = world.plane.assignments().assignment(&node()).unwrap();
    let refused = assignment.tasks.iter().filter(|it| it.refusal.is_some());
    assert_eq!(Vec::from_iter(refused.map(|it| it.slot)), [2]);
}

#[test]
fn what_each_container_costs_is_multiplied_by_their_number() {
    let large = "x".repeat(100_000);
    for stack in [
        with_variable("web v1 x1000", &large),
        with_template("web v1 x5000", "{{.Task.Slot}}"),
    ] {
        let error = deploy(&mut World::new(), stack).unwrap_err();
        assert!(
            matches!(error, CommandError::StackTooLarge { .. }),
            "{error}"
        );
    }

    let mut world = World::new();
    deploy(&mut world, with_variable("web v1", &large)).unwrap();
    let scale = Command::ScaleServices {
        stack: "shop".to_owned(),
        services: vec!["web".to_owned()],
        replicas: 1000,
        by: String::new(),
    };
    assert!(matches!(
        world.command(scale),
        Err(CommandError::StackTooLarge { .. })
    ));
}

#[test]
fn the_receiving_manager_checks_the_limits_without_expanding_anything() {
    let check = |stack: Stack, replicas: Option<u32>| {
        let scale = replicas.map(|it| ("web".to_owned(), it));
        let options = DeployOptions {
            scale: scale.into_iter().collect(),
            ..DeployOptions::default()
        };
        check_limits(World::new().plane.state(), &stack, &options)
    };
    let large = "x".repeat(100_000);
    assert!(check(with_variable("web v1", &large), None).is_ok());
    let error = check(with_variable("web v1", &large), Some(1000));
    assert!(matches!(error, Err(CommandError::StackTooLarge { .. })));
    let error = check(stack("shop", "web v1 x20000"), Some(1));
    assert!(matches!(error, Err(CommandError::TooManyContainers { .. })));
    let error = check(with_variable("web v1", &large.repeat(50)), None);
    assert!(matches!(error, Err(CommandError::TooManyBytes { .. })));
}

#[test]
fn no_log_entry_is_too_large_to_replicate() {
    let mut world = World::new();
    let options = DeployOptions {
        by: "x".repeat(49 << 20),
        ..DeployOptions::default()
    };
    let error = world.up_with("web v1", options);
    assert!(matches!(error, Err(CommandError::TooManyBytes { .. })));

    // These wait together while an entry is being written.
    world.hold();
    for name in ["a", "b", "c", "d"] {
        let options = DeployOptions {
            by: "x".repeat(4 << 20),
            ..DeployOptions::default()
        };
        world.send(Command::Deploy {
            stack: stack(name, "web v1"),
            options,
        });
    }
    world.flush();
    assert_eq!(world.plane.state().stacks.len(), 4);
    assert!(world.log.iter().all(|entry| entry.data.len() < 8 << 20));
}

#[test]
fn a_panic_in_a_command_becomes_a_refusal() {
    let result = contain_panic::<()>(|| panic!("a bug"));
    assert!(matches!(result, Err(CommandError::Panicked)));
}

#[test]
fn an_excluded_stack_is_hidden_and_removed_and_keeps_its_volumes() {
    let mut world = World::new();
    deploy(
        &mut world,
        with_variable("web v1 x2\ndb v1 volume data", "marker"),
    )
    .unwrap();
    deploy(&mut world, stack("bank", "web v1")).unwrap();
    world.settle();

    world.plane.excluded = ExcludedStacks(["shop".to_owned()].into());
    let published = world.plane.state_to_publish();
    let text = serde_json::to_string(&(&published.services, &published.deployments)).unwrap();
    assert!(!text.contains("marker"));

    world.plane.needs_reconcile = true;
    world.input(Input::TimerExpired);
    world.settle();
    let state = world.plane.state();
    assert_eq!(Vec::from_iter(state.stacks.keys()), ["bank"]);
    assert_eq!((state.services.len(), state.tasks.len()), (1, 1));
    assert!(state.volumes.contains_key("shop_data"));
    let error = world.up("web v1").unwrap_err();
    assert!(
        matches!(error, CommandError::StackExcluded { .. }),
        "{error}"
    );
}
