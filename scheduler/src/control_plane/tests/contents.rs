//! Secrets and configs whose content changes.

use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, FileGrant};
use wharfie_model::content::ContentSpec;
use wharfie_model::stack::Stack;

use super::world::{World, rollback_of, stack};
use crate::control_plane::command::{Command, DeployOptions};

/// Builds `web` and `db` with the config `shop_c`. Their digests follow the content, as they do for
/// Compose files.
fn with_config(web: &str, db: &str) -> Stack {
    let mut stack = stack("shop", "web v1\ndb v1");
    let config = ContentSpec {
        name: "shop_c".into(),
        content: Some(web.as_bytes().to_vec()),
        ..ContentSpec::default()
    };
    stack.configs.insert("c".into(), config);
    for (name, content) in [("web", web), ("db", db)] {
        let service = stack.services.get_mut(name).unwrap();
        service.content_digest = content.to_owned();
        let container = Arc::make_mut(&mut service.container);
        container.configs.push(FileGrant {
            source: "shop_c".into(),
            target: "/c".into(),
            uid: 0,
            gid: 0,
            mode: 0o444,
            rendered: None,
        });
    }
    stack
}

fn deploy(world: &mut World, content: &str, services: &[&str]) {
    let options = DeployOptions {
        services: services.iter().map(|&name| name.to_owned()).collect(),
        ..DeployOptions::default()
    };
    let stack = with_config(content, content);
    world.command(Command::Deploy { stack, options }).unwrap();
    world.finish_update();
}

/// Returns the content that the node gives to a service's containers.
fn content(world: &World, service: &str) -> String {
    let mut tasks = world.assignment.tasks.iter();
    let task = tasks.rfind(|task| task.service == service).unwrap();
    let spec: &ContainerSpec = &task.spec;
    let content = &world.assignment.configs[&spec.configs[0].source];
    String::from_utf8_lossy(content).into_owned()
}

#[test]
fn each_version_of_a_service_keeps_its_contents() {
    let mut world = World::new();
    deploy(&mut world, "one", &[]);
    deploy(&mut world, "two", &["web"]);
    assert_eq!(
        [content(&world, "web"), content(&world, "db")],
        ["two", "one"]
    );
    let before = world.container("shop-db-1");
    world.command(rollback_of(&["web"], None)).unwrap();
    world.finish_update();
    assert_eq!(
        [content(&world, "web"), content(&world, "db")],
        ["one", "one"]
    );
    world.command(rollback_of(&[], Some(2))).unwrap();
    world.finish_update();
    assert_eq!(
        [content(&world, "web"), content(&world, "db")],
        ["two", "one"]
    );
    assert_eq!(
        world.container("shop-db-1"),
        before,
        "nothing has changed for it"
    );
    // Redeploying the same file changes nothing, and contents that no version needs are removed.
    for _ in 0..3 {
        deploy(&mut world, "three", &[]);
    }
    deploy(&mut world, "four", &[]);
    let configs = world.plane.state().configs.len();
    assert!(
        configs <= 2,
        "the present content and that of the version before"
    );
}

#[test]
fn the_same_text_is_different_content_as_a_template() {
    let mut world = World::new();
    for (text, is_template, services) in [
        ("one", false, vec![]),
        ("one", true, vec!["db".to_owned()]),
        ("two", false, vec!["db".to_owned()]),
    ] {
        let mut stack = with_config(text, &format!("{text} {is_template}"));
        stack.configs.get_mut("c").unwrap().is_template = is_template;
        let options = DeployOptions {
            services,
            ..DeployOptions::default()
        };
        world.command(Command::Deploy { stack, options }).unwrap();
        world.finish_update();
    }
    let state = world.plane.state();
    let web = state.service_named("shop", "web").unwrap();
    let source = &web.spec.container.configs[0].source;
    assert!(!state.configs.get(source).unwrap().spec.is_template);
}
