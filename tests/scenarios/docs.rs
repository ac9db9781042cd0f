//! Runs the commands shown in the documentation.
//!
//! | block in a page | what the test does with it |
//! |---|---|
//! | `yaml compose.yaml` | writes the file |
//! | `console`, lines after `$ ` | runs them in order on one host; each must succeed |
//! | `console`, lines after `host2$ ` | the same, on that host of a cluster |
//! | `sh` | checks that [`RUN_ELSEWHERE`] lists what runs each line |

use std::fs;
use std::path::{Path, PathBuf};

use crate::container::leaves_only_the_default_network;
use crate::contexts::Laptop;
use crate::support::cluster::Cluster;
use crate::support::{Host, Ran, binary, eventually, root};
use crate::team::COMMIT;

/// Marks commands that no test runs, because they need a second engine, a release build or a human
/// reader.
const BY_HAND: &str = "by hand, before a release";

/// Commands that change the whole machine, or take long, and what runs them.
const RUN_ELSEWHERE: &[(&str, &str)] = &[
    ("wharfie audit ", "tests/scenarios/audit.rs"),
    ("wharfie context ", "tests/scenarios/contexts.rs"),
    ("sh target/wharfie-", "tests/cli/install_script.rs"),
    ("examples/failover/run.sh", "tests/scenarios/examples.rs"),
    ("wharfie container run -it", "tests/scenarios/container.rs"),
    ("wharfie image build -t app:1 .", "tests/scenarios/build.rs"),
    (
        "wharfie image build -t app:1 --cache-from",
        "tests/scenarios/build_cache.rs",
    ),
    (
        "wharfie cluster update --ui-domain",
        "tests/scenarios/team.rs",
    ),
    ("wharfie cluster update --alert-", "tests/scenarios/team.rs"),
    ("wharfie secret create --replace", "tests/scenarios/team.rs"),
    ("wharfie source ", "tests/scenarios/sources.rs"),
    ("wharfie -p shop roll", "tests/scenarios/sources.rs"),
    ("openssl rand -hex 20", BY_HAND),
    ("wharfie image push", "tests/scenarios/build.rs"),
    (
        "examples/shop/run.sh",
        "the_shop_is_built_shown_and_removed",
    ),
    ("apt-get install -y gcc libc6-dev nftables", "tests/run.sh"),
    ("sh install.sh", "tests/cli/install_script.rs"),
    ("cargo xtask release", BY_HAND),
    ("apt-get install ./wharfie", "tests/peers/package.sh"),
    ("cargo build --profile dist", BY_HAND),
    ("cargo xtask soak", BY_HAND),
    (
        "install target/dist/wharfie /usr/local/bin/",
        "tests/peers/service.sh",
    ),
    ("wharfie agent install", "tests/peers/service.sh"),
    ("systemctl status wharfie", BY_HAND),
    ("systemctl restart wharfie", "tests/peers/service.sh"),
    ("wharfie cluster init", "docs/how-to/cluster.md"),
    ("wharfie join --token … HOST", "docs/how-to/cluster.md"),
    ("wharfie up -d", "docs/how-to/cluster.md"),
    (
        "wharfie cluster recover --force",
        "tests/scenarios/quorum.rs",
    ),
    ("export DOCKER_HOST=", "tests/peers/clients.sh"),
    ("docker run --rm busybox:1.35", "tests/peers/clients.sh"),
    ("docker context", "tests/peers/clients.sh"),
    ("docker ps", "tests/peers/clients.sh"),
    ("docker stack deploy", "tests/scenarios/swarm.rs"),
    ("docker service update", "tests/scenarios/swarm.rs"),
    ("docker stack rm", "tests/scenarios/swarm.rs"),
    ("wharfie cluster restore", "tests/scenarios/backup.rs"),
    ("wharfie volume backup", "tests/scenarios/backup.rs"),
    ("wharfie volume restore", "tests/scenarios/backup.rs"),
    ("wharfie volume move", "tests/scenarios/backup.rs"),
    ("wharfie migrate docker", "tests/scenarios/backup.rs"),
    ("examples/cluster/run.sh", "tests/scenarios/examples.rs"),
    ("cargo test", "tests/run.sh"),
    ("wharfie token", "tests/scenarios/ui.rs"),
    ("wharfie ui", "tests/scenarios/ui.rs"),
    ("wharfie dashboard", "tests/scenarios/ui.rs"),
    (
        "wharfie cluster update --encrypt-networks",
        "tests/scenarios/encryption.rs",
    ),
    ("wharfie cluster lock", "tests/scenarios/lock.rs"),
    ("wharfie cluster unlock", "tests/scenarios/lock.rs"),
    ("ssh -t -L", BY_HAND),
    ("wharfie agent stop", "tests/scenarios/rootless.rs"),
    ("systemctl --user enable", "tests/peers/rootless.sh"),
    ("unshare --map-root-user", "tests/peers/rootless.sh"),
];

/// A fenced code block in a page.
struct Block {
    /// `console`, `yaml compose.yaml`, …
    kind: String,
    lines: Vec<String>,
}

fn blocks(page: &Path) -> Vec<Block> {
    let text = fs::read_to_string(page).expect("a page of the documentation");
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for line in text.lines() {
        match (line.strip_prefix("```"), open.take()) {
            (Some(kind), None) => {
                open = Some(Block {
                    kind: kind.to_owned(),
                    lines: Vec::new(),
                });
            }
            (Some(_), Some(block)) => blocks.push(block),
            (None, Some(mut block)) => {
                block.lines.push(line.to_owned());
                open = Some(block);
            }
            (None, None) => {}
        }
    }
    blocks
}

fn pages() -> Vec<PathBuf> {
    let sections = ["tutorials", "how-to", "reference", "explanation"];
    let docs = sections
        .into_iter()
        .flat_map(|section| fs::read_dir(root().join("docs").join(section)).expect(section));
    let docs = docs.map(|entry| entry.expect("a page").path());
    // The other files are images.
    let docs = docs.filter(|path| path.extension().is_some_and(|kind| kind == "md"));
    let top = [
        "README.md",
        "CONTRIBUTING.md",
        "ARCHITECTURE.md",
        "SECURITY.md",
    ];
    docs.chain(top.map(|name| root().join(name))).collect()
}

/// Runs a command as a user would, with `wharfie` on the path and from the project directory.
fn run(host: &Host, project: &Path, command: &str) -> Ran {
    let programs = Path::new(binary()).parent().expect("a directory").display();
    let project = project.display();
    host.shell(&format!("PATH={programs}:$PATH; cd {project} && {command}"))
}

fn write_file(block: &Block, project: &Path) {
    if let Some(name) = block.kind.strip_prefix("yaml ") {
        fs::create_dir_all(project).expect("the project's directory");
        fs::write(project.join(name), block.lines.join("\n")).expect("the project's file");
    }
}

/// Runs the page on a host, and checks that nothing is left behind.
fn check_page(page: &str) {
    run_page(page).leaves_nothing();
}

/// Runs the page on one host with the images that it names.
fn run_page(page: &str) -> Host {
    let host = Host::new();
    host.import(
        "nginx",
        "nginx:1.22",
        &["--change", r#"CMD ["nginx","-g","daemon off;"]"#],
    );
    host.import("redis", "redis:7", &["--change", r#"CMD ["redis-server"]"#]);
    let project = host.path("demo");
    let mut commands = 0;
    for block in blocks(&root().join(page)) {
        write_file(&block, &project);
        // Blocks before a page's first file only illustrate a session.
        if block.kind != "console" || !project.exists() && page == "README.md" {
            continue;
        }
        fs::create_dir_all(&project).expect("the project's directory");
        for command in block
            .lines
            .iter()
            .filter_map(|line| line.strip_prefix("$ "))
        {
            run(&host, &project, command).succeeds();
            commands += 1;
        }
    }
    assert!(commands > 0, "{page} has no commands");
    host
}

#[test]
fn the_commands_of_the_readme_work() {
    check_page("README.md");
}

#[test]
fn the_commands_of_the_tutorial_work() {
    check_page("docs/tutorials/getting-started.md");
}

#[test]
fn the_commands_about_updates_work() {
    check_page("docs/how-to/updates.md");
}

#[test]
fn the_commands_about_scaling_work() {
    check_page("docs/how-to/scaling.md");
}

#[test]
fn the_commands_about_containers_work() {
    leaves_only_the_default_network(&run_page("docs/how-to/containers.md"));
}

#[test]
fn the_commands_about_networking_work() {
    check_page("docs/explanation/networking.md");
}

#[test]
fn the_commands_about_operating_work() {
    check_page("docs/how-to/operating.md");
}

#[test]
fn the_commands_about_ingress_rules_work() {
    check_page("docs/how-to/ingress-rules.md");
}

#[test]
fn the_commands_about_data_work() {
    check_page("docs/how-to/data.md");
}

#[test]
fn the_commands_about_several_hosts_work() {
    let cluster = Cluster::nodes(3);
    let busybox = ["--change", r#"CMD ["sh"]"#];
    cluster.host(0).import("busybox", "busybox:1.35", &busybox);
    let project = cluster.host(0).path("demo");
    let mut token = String::new();
    for block in blocks(&root().join("docs/how-to/cluster.md")) {
        write_file(&block, &project);
        let lines = block.lines.iter().filter(|_| block.kind == "console");
        for (host, command) in lines.filter_map(|line| line.split_once("$ ")) {
            let number = host
                .strip_prefix("host")
                .and_then(|number| number.parse().ok());
            let index: usize = number.map_or(0, |number: usize| number - 1);
            let mut command = command
                .replace("192.0.2.1", &cluster.address(0))
                .replace("TOKEN", &token);
            for other in 0..3 {
                command = command.replace(&format!("host{}", other + 1), &cluster.name(other));
            }
            if command.contains("join ") {
                let own = format!("join --advertise-addr {} ", cluster.address(index));
                command = command.replace("join ", &own);
            }
            let here = if index == 0 && project.exists() {
                project.clone()
            } else {
                cluster.host(index).path("")
            };
            // A node that leaves counts as down a moment later.
            eventually(&command, || {
                let ran = run(cluster.host(index), &here, &command);
                if ran.code == 0 {
                    Ok(())
                } else {
                    Err(ran.to_string())
                }
            });
            if command.contains("join-token") {
                let ran = cluster.host(0).wharfie("cluster join-token -q worker");
                ran.succeeds().stdout.trim().clone_into(&mut token);
            }
        }
    }
}

#[test]
fn the_commands_about_teams_work() {
    let cluster = Cluster::of(1, 0);
    let laptop = Laptop::of(&cluster);
    laptop.write(
        "Dockerfile",
        "FROM busybox:1.35\nCMD httpd -f\nSTOPSIGNAL SIGKILL",
    );
    let page = blocks(&root().join("docs/how-to/team.md"));
    for block in &page {
        if let Some((_, name)) = block.kind.split_once(' ') {
            laptop.write(name, &block.lines.join("\n"));
        }
    }
    laptop.run(&format!("git init -q && {COMMIT}")).succeeds();
    let sessions = page.iter().filter(|block| block.kind == "console");
    for line in sessions.flat_map(|block| &block.lines) {
        if let Some(command) = line.strip_prefix("$ ") {
            // No public authority issues certificates here.
            laptop
                .run(&command.replace("example.com", "internal"))
                .succeeds();
        }
    }
    let passwords = "for stack in shop shop-staging; do wharfie -p $stack exec -T web sh -c 'echo $DB_PASSWORD'; done";
    let passwords = laptop.run(passwords).succeeds().stdout;
    assert_eq!(passwords, "of-production\nof-staging\n");
}

#[test]
fn the_shop_is_built_shown_and_removed() {
    let host = Host::new();
    let script = root().join("examples/shop/run.sh");
    let mut command = host.command(script.to_str().expect("UTF-8"));
    let ran = command
        .env("WHARFIE", binary())
        .output()
        .expect("the script");
    let said = String::from_utf8_lossy(&ran.stdout);
    assert!(
        ran.status.success(),
        "{said}\n{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    assert!(
        said.contains("It answers on http://127.0.0.1:8080/"),
        "{said}"
    );
    host.wharfie("-p shop down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn every_other_command_is_listed_with_what_runs_it() {
    for page in pages() {
        for block in blocks(&page).iter().filter(|block| block.kind == "sh") {
            for line in block.lines.iter().flat_map(|line| line.split(" && ")) {
                let command = line.split('#').next().unwrap_or_default().trim();
                let known = RUN_ELSEWHERE
                    .iter()
                    .any(|(known, _)| command.starts_with(known));
                assert!(
                    known,
                    "{}: `{command}` is not in RUN_ELSEWHERE",
                    page.display()
                );
            }
        }
    }
}
