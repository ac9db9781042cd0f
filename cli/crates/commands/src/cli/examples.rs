//! The examples at the end of `--help`, in the style of `kubectl`: a comment, then a command line.

use clap::Command;

/// A description, and the command line that follows `wharfie`.
type Example = (&'static str, &'static str);

/// The examples of each command, by its path. The root command has the empty path.
const EXAMPLES: &[(&str, &[Example])] = &[
    (
        "",
        &[
            (
                "Start the stack in compose.yaml and wait until it is healthy",
                "up -d --wait",
            ),
            ("Follow the logs of the web service", "logs -f web"),
            ("Preview what `up` would change", "plan"),
            (
                "Revert the web service to its previous version",
                "rollback web",
            ),
            (
                "Create a cluster and print the command that joins other hosts",
                "cluster init",
            ),
        ],
    ),
    (
        "context",
        &[
            (
                "Name a cluster with two managers",
                "context create prod --host ssh://root@203.0.113.1 --host ssh://root@203.0.113.2",
            ),
            ("Send later commands there", "context use prod"),
        ],
    ),
    (
        "up",
        &[
            (
                "Start or update the stack, and wait until it is healthy",
                "up -d --wait",
            ),
            (
                "Rebuild and update only the web service",
                "up -d --build --no-deps web",
            ),
        ],
    ),
    (
        "down",
        &[
            (
                "Remove the containers and networks, and keep the volumes",
                "down",
            ),
            (
                "Also remove the volumes, which deletes their data",
                "down --volumes",
            ),
        ],
    ),
    (
        "ps",
        &[
            ("List all containers, including stopped ones", "ps --all"),
            (
                "Print the containers of the web service as JSON",
                "ps --format json web",
            ),
        ],
    ),
    (
        "logs",
        &[
            ("Follow the logs of the web service", "logs -f web"),
            (
                "Show the last 10 minutes of all logs, with timestamps",
                "logs --since 10m --timestamps",
            ),
        ],
    ),
    (
        "exec",
        &[
            ("Open a shell in the web service", "exec web sh"),
            (
                "Run a command as root in the second replica",
                "exec --index 2 --user root web ls /data",
            ),
        ],
    ),
    (
        "port-forward",
        &[
            (
                "Reach port 5432 of the db service at localhost:15432",
                "port-forward db 15432:5432",
            ),
            (
                "Forward port 80 to any free local port, and 9090 to 9090",
                "port-forward web :80 9090",
            ),
        ],
    ),
    (
        "run",
        &[
            (
                "Run a command in a new container, and remove the container afterward",
                "run --rm web ./migrate.sh",
            ),
            (
                "Open a shell without starting the service's dependencies",
                "run --rm --no-deps web sh",
            ),
        ],
    ),
    (
        "build",
        &[
            ("Build the images of all services", "build"),
            (
                "Rebuild one image from the latest base image, without the cache",
                "build --pull --no-cache web",
            ),
        ],
    ),
    (
        "plan",
        &[
            ("Preview what `up` would change", "plan"),
            (
                "Save the plan, to apply it later with `up --plan-file`",
                "plan --out plan.json",
            ),
            (
                "Preview what happens if node2 fails",
                "plan --without node2",
            ),
        ],
    ),
    (
        "rollout",
        &[
            (
                "Show the progress of the update of the web service",
                "rollout status web",
            ),
            (
                "Finish an update that is waiting on its canaries",
                "rollout promote web",
            ),
        ],
    ),
    (
        "rollback",
        &[
            (
                "Revert the web service to its previous version",
                "rollback web",
            ),
            (
                "Revert the stack to deployment 3 in `rollout history`",
                "rollback --to 3",
            ),
        ],
    ),
    (
        "scale",
        &[(
            "Run three web containers and five workers",
            "scale web=3 worker=5",
        )],
    ),
    (
        "source",
        &[
            (
                "Deploy each push to the main branch as the stack shop",
                "source add shop https://git.example.com/shop.git --ref main",
            ),
            ("Undo changes that were made by hand", "source sync shop"),
        ],
    ),
    (
        "job",
        &[
            (
                "Run the scheduled service named backup now",
                "job run backup",
            ),
            ("Show the output of its last run", "job logs backup"),
        ],
    ),
    (
        "why",
        &[
            (
                "Explain the state of every service, starting with those that have problems",
                "why",
            ),
            (
                "Show what the web service is waiting for, and which nodes can run it",
                "why web",
            ),
        ],
    ),
    (
        "cp",
        &[
            (
                "Copy a file from the web service to the current directory",
                "cp web:/etc/nginx/nginx.conf .",
            ),
            (
                "Copy a directory to every container of the web service",
                "cp ./static web:/srv",
            ),
        ],
    ),
    (
        "container run",
        &[
            (
                "Run nginx in the background, and publish it on port 8080",
                "container run -d --name web -p 8080:80 nginx",
            ),
            (
                "Open a shell in a temporary container",
                "container run -it --rm busybox sh",
            ),
        ],
    ),
    (
        "image build",
        &[(
            "Build the Dockerfile in the current directory",
            "image build -t app:1 .",
        )],
    ),
    (
        "plugin",
        &[(
            "Install a plugin under a short name, with a setting",
            "plugin install --alias sshfs example/sshfs DEBUG=1",
        )],
    ),
    (
        "repository",
        &[
            (
                "Back up to S3, with the credentials from your environment",
                "repository set -e AWS_ACCESS_KEY_ID -e AWS_SECRET_ACCESS_KEY s3:s3.example.com/backups",
            ),
            (
                "Back up to another host",
                "repository set sftp:backup@host.example.com:/srv/backups",
            ),
        ],
    ),
    (
        "volume",
        &[
            (
                "Back up the data of a volume",
                "volume backup shop_data data.tar.gz",
            ),
            (
                "Replace the data with the backup",
                "volume restore shop_data data.tar.gz",
            ),
            (
                "Move the volume and its containers to node2",
                "volume move shop_data node2",
            ),
            (
                "Return to the snapshot from two hours ago",
                "volume restore --at 2h shop_data",
            ),
        ],
    ),
    (
        "env",
        &[
            ("Store the variables of a file", "env import production.env"),
            ("Change one of them", "env set LOG_LEVEL=debug"),
        ],
    ),
    (
        "secret",
        &[
            (
                "Create a secret from a file",
                "secret create db_password password.txt",
            ),
            (
                "Create a config instead of a secret",
                "secret create --config site nginx.conf",
            ),
        ],
    ),
    (
        "cluster init",
        &[
            (
                "Create a cluster and print the command that joins other hosts",
                "cluster init",
            ),
            (
                "Choose the address that other nodes connect to",
                "cluster init --advertise-addr 192.0.2.10",
            ),
            (
                "Install wharfie on a server, create a cluster there, and use it from here",
                "cluster init --name prod root@203.0.113.1",
            ),
        ],
    ),
    (
        "cluster upgrade",
        &[
            (
                "Give every node the version of this client",
                "cluster upgrade",
            ),
            (
                "Give every node the release in a directory",
                "cluster upgrade --from ./release",
            ),
        ],
    ),
    (
        "cluster backup",
        &[
            (
                "Back up the cluster's state, without volume data",
                "cluster backup cluster.backup",
            ),
            (
                "Include volume data, and encrypt the backup",
                "cluster backup --volumes --encrypt cluster.backup",
            ),
        ],
    ),
    (
        "cluster restore",
        &[
            (
                "Check a backup without restoring it",
                "cluster restore --verify cluster.backup",
            ),
            (
                "Restore the cluster on an empty host",
                "cluster restore cluster.backup",
            ),
        ],
    ),
    (
        "join",
        &[(
            "Join with the token that `wharfie cluster join-token worker` prints",
            "join --token TOKEN 192.0.2.10",
        )],
    ),
    (
        "node",
        &[
            (
                "Install wharfie on two servers, and add them as workers",
                "node add root@203.0.113.2 root@203.0.113.3",
            ),
            (
                "Move a node's containers elsewhere before maintenance",
                "node drain --wait node2",
            ),
            (
                "Label a node for use in placement constraints",
                "node update --label-add disk=ssd node2",
            ),
            ("Make two workers managers", "node promote node2 node3"),
        ],
    ),
    (
        "rebalance",
        &[
            (
                "Show which containers would move, and why others stay",
                "rebalance --dry-run",
            ),
            (
                "Spread only the web service of the shop stack",
                "rebalance shop/web",
            ),
        ],
    ),
];

/// Returns the root command with examples in its own help text and in its subcommands' help texts.
pub(super) fn with_examples(root: Command) -> Command {
    add_examples(root, "")
}

fn add_examples(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        add_examples(subcommand, path.trim_start())
    });
    let Some((_, examples)) = EXAMPLES.iter().find(|(name, _)| *name == path) else {
        return command;
    };
    let heading = *command.get_styles().get_header();
    let blocks: Vec<String> = examples
        .iter()
        .map(|(description, line)| format!("  # {description}\n  wharfie {line}"))
        .collect();
    command.after_help(format!(
        "{heading}Examples:{heading:#}\n{}",
        blocks.join("\n\n")
    ))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_example_is_a_valid_command_line() {
        for (_, line) in EXAMPLES.iter().flat_map(|(_, examples)| *examples) {
            let words = ["wharfie"].into_iter().chain(line.split(' '));
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("wharfie {line}: {error}");
            }
        }
    }

    #[test]
    fn every_example_appears_in_the_help_of_the_command_that_it_runs() {
        let root = with_examples(Cli::command());
        for (path, examples) in EXAMPLES {
            let words = ["wharfie"].into_iter().chain(path.split_whitespace());
            let parsed = root.clone().try_get_matches_from(words.chain(["--help"]));
            let help = parsed.unwrap_err().to_string();
            for (description, line) in *examples {
                assert!(line.starts_with(path), "`{line}` does not run `{path}`");
                let block = format!("\n  # {description}\n  wharfie {line}\n");
                assert!(help.contains(&block), "{block}is missing from:\n{help}");
            }
        }
    }
}
