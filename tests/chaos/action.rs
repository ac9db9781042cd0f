//! Performs the users' actions, and says what each may disturb.
//!
//! Any command may fail during a fault. An action then does what a user would: it gives up, and
//! notes what is now in doubt, or it retries a step that cannot be left undone.

use std::collections::BTreeSet;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use crate::history::{Container, Expectation, Plan, Restore};
use crate::observe;
use crate::schedule::{Action, Backup, HOSTS, MANAGERS};
use crate::stack::{Definition, Service, Stack, VOLUME, WAL_VOLUME};
use crate::world::World;

/// Performs an action. Returns what `plan` predicted, if the action asks it.
pub(crate) fn perform(world: &World, action: &Action) -> Option<Plan> {
    match action {
        Action::Update(definitions, replicas) => return update(world, definitions, *replicas),
        Action::Scale(replicas) => scale(world, *replicas),
        Action::Rollback(definition) => roll_back(world, definition),
        Action::Restart(service) => change_stack(world, &format!("restart {service}")),
        Action::Drain(host) => {
            drain(world, *host);
            insist(
                world,
                &format!("node update --availability active node{host}"),
            );
        }
        Action::Rebalance => drop(world.command(world.home, "rebalance")),
        Action::Move(host) => move_volume(world, *host),
        Action::Backup(kind) => back_up(world, *kind),
        Action::Restore => restore(world),
        Action::Prune => prune(world),
        Action::Remove => remove(world),
        Action::Join => join(world),
        Action::Upgrade => upgrade(world),
    }
    None
}

/// Returns the services whose containers an action may stop.
pub(crate) fn touches(action: &Action, before: &[Container]) -> BTreeSet<Service> {
    let services_on = |host: usize| {
        let containers = before.iter().filter(move |it| it.host == host);
        containers.map(|container| container.service)
    };
    match action {
        Action::Update(definitions, replicas) => {
            let services = definitions.iter().map(|definition| definition.service);
            services.chain(replicas.map(|_| Service::Web)).collect()
        }
        Action::Scale(_) | Action::Rebalance => [Service::Web].into(),
        Action::Rollback(definition) => [definition.service].into(),
        Action::Restart(service) => [*service].into(),
        Action::Drain(host) => services_on(*host).collect(),
        Action::Move(_) | Action::Backup(_) | Action::Restore => [Service::Named].into(),
        Action::Remove => [Service::Web, Service::Edge].into(),
        Action::Prune | Action::Join | Action::Upgrade => [].into(),
    }
}

/// Deploys the intended stack if a failed command has left it in doubt.
pub(crate) fn resolve_doubt(world: &World) {
    if std::mem::take(&mut world.intent.lock().is_in_doubt) {
        let stack = world.intent.lock().stack.clone();
        insist(world, &with_file(world, &stack, "up --wait"));
    }
}

fn update(world: &World, definitions: &[Definition], replicas: Option<usize>) -> Option<Plan> {
    let stack = {
        let stack = &mut world.intent.lock().stack;
        definitions.iter().for_each(|it| stack.define(it));
        stack.replicas = replicas.unwrap_or(stack.replicas);
        stack.clone()
    };
    let plan = world.command(world.home, &with_file(world, &stack, "plan --format json"));
    change_stack(world, &with_file(world, &stack, "up --wait"));
    (plan.has_succeeded()).then(|| serde_json::from_str(&plan.stdout).unwrap())
}

fn scale(world: &World, replicas: usize) {
    let stack = world.intent.lock().stack.clone();
    world.intent.lock().stack.replicas = replicas;
    change_stack(
        world,
        &with_file(world, &stack, &format!("scale web={replicas}")),
    );
}

fn roll_back(world: &World, definition: &Definition) {
    let mut stack = world.intent.lock().stack.clone();
    stack.define(definition);
    let line = with_file(world, &stack, "up --wait");
    let is_deployed = if definition.is_broken {
        let up = world.command_expecting(Expectation::Failure, world.home, &line);
        up.stderr.contains("wharfie rollback")
    } else {
        world.command(world.home, &line).has_succeeded()
    };
    if is_deployed {
        change_stack(world, &format!("rollback {}", definition.service));
    } else {
        world.intent.lock().is_in_doubt = true;
    }
}

fn drain(world: &World, host: usize) {
    let line = format!("node drain node{host}");
    if world.command(world.home, &line).has_succeeded() {
        let is_empty = || observe::containers(world).iter().all(|it| it.host != host);
        if !world.persist(is_empty) {
            let leak = (host, "still runs containers after a drain".to_owned());
            world.history.lock().leaks.push(leak);
        }
    }
}

fn move_volume(world: &World, host: usize) {
    let line = format!("volume move {VOLUME} {WAL_VOLUME} node{host}");
    let moved = world.command(world.home, &line);
    world.intent.lock().volume_host = moved.has_succeeded().then_some(host);
}

fn back_up(world: &World, kind: Backup) {
    let name = format!("backup-{}", world.now().as_millis());
    let file = outside_the_hosts(world, &name);
    let line = match kind {
        Backup::Volume => format!("volume backup {VOLUME} {file}"),
        Backup::PausedVolume => format!("volume backup --pause {VOLUME} {file}"),
        Backup::Cluster => format!("cluster backup --volumes {file}"),
    };
    let backup = world.command(world.home, &line);
    if backup.has_succeeded() {
        world.intent.lock().backup = Some((file, backup.span));
    }
}

fn restore(world: &World) {
    let Some((file, backup)) = world.intent.lock().backup.clone() else {
        return;
    };
    let restore = world.command(world.home, &format!("volume restore -y {VOLUME} {file}"));
    world.history.lock().restores.push(Restore {
        service: Service::Named,
        backup,
        span: restore.span,
        is_acknowledged: restore.has_succeeded(),
    });
}

fn prune(world: &World) {
    let members = world.intent.lock().members.clone();
    for host in members {
        world.command(host, "system prune --force --all --volumes");
        if host < MANAGERS {
            world.command(host, "volume prune --force --all");
        }
    }
}

fn remove(world: &World) {
    let host = world.intent.lock().stack.spare;
    if !world.intent.lock().members.remove(&host) {
        return;
    }
    // As with a load balancer, the host is taken out first, and its requests get time to finish.
    world.entry_points.lock().remove(&host);
    let since = world.now();
    world.persist(|| {
        let requests = &world.history.lock().requests;
        let has_moved_on = |service| {
            let mut latest_first = requests.iter().rev();
            latest_first.any(|it| it.service == service && it.span.start > since)
        };
        Service::ALL.into_iter().all(has_moved_on)
    });
    drain(world, host);
    let is_demoted = host >= MANAGERS
        || (world.command(world.home, &format!("node demote node{host}"))).has_succeeded();
    if is_demoted {
        world.command(host, "leave");
    }
    world.persist(|| expel(world, host));
}

/// Takes one step toward a cluster without this host, whatever an interrupted command has left.
/// Returns whether nothing was left to do.
fn expel(world: &World, host: usize) -> bool {
    let Some(nodes) = observe::nodes(world, world.home) else {
        return false;
    };
    let name = format!("node{host}");
    let entries: Vec<_> = nodes.iter().filter(|it| it.hostname == name).collect();
    for entry in &entries {
        if !entry.manager_status.is_empty() {
            world.command(world.home, &format!("node demote {}", entry.id));
            return false;
        }
        world.command(world.home, &format!("node rm --force {}", entry.id));
    }
    let is_alone = observe::nodes(world, host).is_some_and(|nodes| nodes.len() == 1);
    if !is_alone {
        world.command(host, "leave --force");
    }
    entries.is_empty() && is_alone
}

fn join(world: &World) {
    let host = world.intent.lock().stack.spare;
    if !world.intent.lock().members.insert(host) {
        return;
    }
    let role = if host < MANAGERS { "manager" } else { "worker" };
    let [own, manager] = [host, world.home].map(|it| world.testbed.read().cluster.address(it));
    let attempt = || {
        let token = world.command(world.home, &format!("cluster join-token -q {role}"));
        let line = format!(
            "join --advertise-addr {own} --token {} {manager}",
            token.stdout.trim()
        );
        token.has_succeeded() && world.command(host, &line).has_succeeded()
    };
    world.persist(|| expel(world, host) && attempt());
}

fn upgrade(world: &World) {
    for host in 0..HOSTS {
        world.note(format!("upgrade of node{host}"));
        world.testbed.write().upgrade(host);
        // A user would look at `node ls` before going on, which takes at least this long.
        sleep(Duration::from_secs(1));
        world.persist(|| {
            let nodes = observe::nodes(world, world.home);
            nodes.is_some_and(|nodes| {
                nodes
                    .iter()
                    .all(|it| it.status == "Ready" && it.manager_status != "Unreachable")
            })
        });
    }
}

/// Runs a command whose failure leaves the stack in doubt.
fn change_stack(world: &World, line: &str) {
    if !world.command(world.home, line).has_succeeded() {
        world.intent.lock().is_in_doubt = true;
    }
}

/// Repeats a command until it succeeds.
fn insist(world: &World, line: &str) {
    world.persist(|| world.command(world.home, line).has_succeeded());
}

/// Writes a Compose file, and returns the command line that uses it.
fn with_file(world: &World, stack: &Stack, command: &str) -> String {
    let project = world.testbed.read().project.display().to_string();
    let file = outside_the_hosts(world, "compose.yaml");
    fs::write(&file, stack.file(&project)).unwrap();
    format!("--project-directory {project} -f {file} {command}")
}

/// Returns a path that no fault affects.
fn outside_the_hosts(world: &World, name: &str) -> String {
    let path = world.testbed.read().cluster.switch().path(name);
    path.display().to_string()
}
