//! Generates cases: a project, and commands with flags, with edits of the files between them.

use super::case::{Files, Invocation, Step};
use super::project::{Project, Purpose};
use crate::support::random::Random;

/// Which services a command names.
#[derive(Clone, Copy)]
enum Operands {
    /// None, or one.
    Services,
    /// One, followed by one of these.
    ServiceAnd(&'static [&'static str]),
    Nothing,
}

/// A command's relative frequency, the words that it always has, its flags and its operands. `|`
/// separates flags that exclude each other.
type Command = (usize, &'static str, &'static [&'static str], Operands);

const UP_FLAGS: &[&str] = &[
    "--force-recreate|--no-recreate|--always-recreate-deps|-V|--force-recreate -V",
    "--no-deps",
    "--remove-orphans",
    "--scale worker=2|--scale worker=0|--scale worker=1",
    "--no-build|--pull never|-t 30",
];

/// The flags of both `run` and `exec`. Each variable that the files or the shell may set can also
/// be given here, with or without a value.
const PROCESS_FLAGS: [&str; 8] = [
    "-e A|-e A=flag",
    "-e B|-e B=",
    "-e C|-e C=1 -e C=2",
    "-e IMAGE|-e IMAGE=flag",
    "-e NONE|-e D=x=y",
    "-u app|-u 4321|-u 0:50|-u app:77",
    "-w /tmp|-w /etc",
    "-T",
];

const RUN_FLAGS: &[&str] = &[
    PROCESS_FLAGS[0],
    PROCESS_FLAGS[1],
    PROCESS_FLAGS[2],
    PROCESS_FLAGS[3],
    PROCESS_FLAGS[4],
    PROCESS_FLAGS[5],
    PROCESS_FLAGS[6],
    PROCESS_FLAGS[7],
    "--env-from-file one.env|--env-from-file two.env --env-from-file other.env",
    "--no-deps",
    "--entrypoint env|--entrypoint=",
    "-v data:/cache|-v ./host:/host:ro|-v /data|-v loose:/data",
    "--cap-add NET_ADMIN|--cap-add CHOWN|--cap-drop NET_ADMIN|--cap-drop ALL",
    "-l a=flag|-l e=",
    "--use-aliases",
    "-P|-p 8901:80|-p 127.0.0.1:8902:81",
    "--remove-orphans|--name once",
];

const EXITS: Operands = Operands::ServiceAnd(&["program exit 0", "program exit 7 -e --rm"]);

/// Most sessions begin by starting everything.
const FIRST_UP: Command = (1, "up -d", UP_FLAGS, Operands::Nothing);

const COMMANDS: &[Command] = &[
    (11, "up -d", UP_FLAGS, Operands::Services),
    (1, "up --no-start", UP_FLAGS, Operands::Services),
    (
        2,
        "create",
        &[
            "--force-recreate|--no-recreate",
            "--remove-orphans",
            "--scale worker=2",
        ],
        Operands::Services,
    ),
    (6, "run --rm", RUN_FLAGS, EXITS),
    (1, "run", RUN_FLAGS, EXITS),
    (
        2,
        "run -d",
        RUN_FLAGS,
        Operands::ServiceAnd(&["program serve"]),
    ),
    (5, "exec", &PROCESS_FLAGS, EXITS),
    (1, "exec", &["-T", "--index 2|--index 1"], EXITS),
    (3, "stop", &["-t 30"], Operands::Services),
    (3, "start", &[], Operands::Services),
    (3, "restart", &["--no-deps", "-t 30"], Operands::Services),
    (
        1,
        "kill",
        &["-s SIGHUP|-s KILL", "--remove-orphans"],
        Operands::Services,
    ),
    (1, "pause", &[], Operands::Services),
    (1, "unpause", &[], Operands::Services),
    (2, "rm -f", &["-s", "-s", "-v"], Operands::Services),
    (
        3,
        "down",
        &["-v", "--remove-orphans", "-t 30"],
        Operands::Services,
    ),
    (1, "scale worker=2", &["--no-deps"], Operands::Nothing),
    (1, "scale worker=1", &["--no-deps"], Operands::Nothing),
    (
        2,
        "ps --format {{.Service}}:{{.State}}",
        &["-a|--status exited", "--orphans=false"],
        Operands::Services,
    ),
    (
        1,
        "ps --services",
        &["-a|--status running"],
        Operands::Nothing,
    ),
    (
        1,
        "port",
        &["--protocol udp"],
        Operands::ServiceAnd(&["80", "81"]),
    ),
];

/// Generates a project and a session of a user who works with it.
pub(super) fn session(random: &mut Random) -> Vec<Step> {
    let mut project = Project::generate(random, Purpose::Run);
    let mut shell = shell(random);
    for number in 0..random.between(6, 12) {
        if number > 0 && random.happens(400) {
            for _ in 0..random.between(1, 4) {
                project.edit(random);
            }
        }
        if random.happens(60) {
            shell = self::shell(random);
        }
        let command = if number == 0 && random.happens(700) {
            &FIRST_UP
        } else {
            pick_command(random, &project.names())
        };
        let words = words(random, command, &project.names());
        let invocation = Invocation {
            words,
            ..shell.clone()
        };
        if is_comparable(&invocation, &project) {
            project.steps.push(Step::Run(invocation));
        }
    }
    project.steps
}

/// Returns whether Docker Compose has a reliable result for the command. It has none for the hooks
/// of a one-off container, which race with its program.
fn is_comparable(invocation: &Invocation, project: &Project) -> bool {
    let files = Files::after(&project.steps);
    let has_hook = |name: &&str| invocation.has(name) && files.has_start_hook(name);
    invocation.command() != "run" || !project.names().iter().any(has_hook)
}

/// Generates a larger project, and one `config` command.
pub(super) fn config_only(random: &mut Random) -> Vec<Step> {
    let mut project = Project::generate(random, Purpose::Load);
    let mut words = vec!["config", "--format", "json"];
    if random.happens(150) {
        words.push(*random.pick(&project.names()));
    }
    let words = words.into_iter().map(str::to_owned).collect();
    project.steps.push(Step::Run(Invocation {
        words,
        ..shell(random)
    }));
    project.steps
}

/// Chooses the variables and global options, which a user rarely changes between commands.
fn shell(random: &mut Random) -> Invocation {
    let mut environment = vec![
        ("A", "shell"),
        ("B", *random.pick(&["", "from shell"])),
        ("IMAGE", "shell"),
        ("COMPOSE_PROFILES", "test"),
    ];
    environment.retain(|_| random.happens(250));
    let options = [
        "-f compose.yaml|-f compose.yaml -f extra.yaml|-f compose.yaml -f extra.yaml -f compose.override.yaml",
        "--profile debug|--profile *",
        "--env-file other.env|--env-file .env --env-file other.env",
    ];
    Invocation {
        environment,
        global_options: flags(random, &options, 300),
        words: Vec::new(),
    }
}

fn pick_command(random: &mut Random, services: &[&str]) -> &'static Command {
    let weighted: Vec<&Command> = (COMMANDS.iter())
        .filter(|command| services.contains(&"worker") || !command.1.contains("worker"))
        .flat_map(|command| std::iter::repeat_n(command, command.0))
        .collect();
    random.pick::<&Command>(&weighted)
}

fn words(random: &mut Random, command: &Command, services: &[&'static str]) -> Vec<String> {
    let (_, fixed, choices, operands) = *command;
    let mut choices = choices.to_vec();
    choices.retain(|flag| services.contains(&"worker") || !flag.contains("worker"));
    let mut words: Vec<&str> = fixed.split(' ').collect();
    words.extend(flags(random, &choices, 270));
    match operands {
        Operands::Services if random.happens(400) => words.push(*random.pick(services)),
        Operands::ServiceAnd(rest) => {
            // The job has exited, so only `run` has a use for it.
            let mut services = services.to_vec();
            if words[0] != "run" && services.len() > 1 {
                services.retain(|name| *name != "job");
            }
            words.push(*random.pick(&services));
            words.extend(random.pick(rest).split(' '));
        }
        Operands::Services | Operands::Nothing => {}
    }
    words.into_iter().map(str::to_owned).collect()
}

/// Takes one alternative from each choice, with a probability of `per_mille`.
fn flags(random: &mut Random, choices: &[&'static str], per_mille: u64) -> Vec<&'static str> {
    let mut words = Vec::new();
    for choice in choices {
        if random.happens(per_mille) {
            let alternatives: Vec<&str> = choice.split('|').collect();
            words.extend(random.pick(&alternatives).split(' '));
        }
    }
    words
}
