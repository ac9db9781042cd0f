//! The help texts.

use insta::assert_snapshot;

use super::TestProject;

#[test]
fn the_help_lists_every_command() {
    assert_snapshot!(TestProject::empty().run("--help"), @"
    Run compose.yaml stacks on one or many hosts, with a built-in container engine

    Usage: wharfie [OPTIONS] <COMMAND>

    Common Commands:
      up     Create and start containers
      down   Stop and remove containers, networks
      ps     List containers
      logs   View output from containers
      exec   Execute a command in a running container
      run    Run a one-off command on a service
      build  Build or rebuild services
      pull   Pull service images

    Deployment Commands:
      plan      Show what `up` would change, without changing anything
      rollout   Show, pause, resume, promote and abort updates
      rollback  Revert services to their previous version; the Compose file is not changed
      scale     Scale services
      job       List and start runs of scheduled services
      source    Deploy stacks from Git repositories
      env       Keep a project's variables in the cluster, for everybody who deploys it
      watch     Watch source files and refresh containers when they are updated
      check     Validate the Compose file and warn about likely mistakes
      config    Parse, resolve and render the Compose file in canonical format

    Lifecycle Commands:
      create   Create containers for a service
      start    Start services
      stop     Stop services
      restart  Restart service containers; changes in the Compose file are not applied
      kill     Force stop service containers
      pause    Pause services
      unpause  Unpause services
      rm       Remove stopped service containers
      wait     Block until containers of the specified services stop, and print their exit codes

    Troubleshooting Commands:
      why           Explain why a service is not running and which nodes could run it
      alert         List the cluster's problems, and test the webhooks that report them
      events        Receive real time events from containers
      audit         Show who changed what in the cluster, and who was refused
      top           Display the running processes
      stats         Display a live stream of container(s) resource usage statistics
      port          Print the public port for a port binding
      port-forward  Forward local TCP ports to a service
      attach        Attach local standard input, output, and error streams to a service's running
                    container
      cp            Copy files/folders between a service container and the local filesystem
      ls            List running Compose projects
      images        List images used by the created containers
      volumes       List volumes
      dashboard     Show a live view of services, containers, nodes, rollouts and logs in the terminal
      ui            Open the web UI

    Image Commands:
      push     Push service images
      publish  Publish compose application
      commit   Create a new image from a service container's changes
      export   Export a service container's filesystem as a tar archive
      login    Authenticate to a registry
      logout   Log out from a registry

    Management Commands:
      container   Manage containers without a Compose file
      context     Manage contexts, which name the clusters that you work with
      image       Manage images
      builder     Manage builds
      volume      Manage volumes
      repository  Manage the backup repository
      plugin      Manage volume plugins on all nodes
      network     Manage networks
      ingress     Show the domains of services
      secret      Manage external secrets and configs
      token       Manage tokens for CI, the web UI and read-only access
      system      Show disk usage and remove unused data

    Cluster Commands:
      cluster    Manage the cluster
      join       Join a cluster as a worker or manager
      leave      Leave the cluster
      node       Manage cluster nodes
      rebalance  Spread running containers over the nodes again
      agent      Run the daemon in the foreground

    Other Commands:
      migrate     Migrate images and volumes from another engine
      completion  Generate the autocompletion script for the specified shell
      schema      Print a JSON Schema for completion and validation in editors
      version     Show the wharfie version information
      help        Print this message or the help of the given subcommand(s)

    Options:
      -f, --file <PATH>               Compose configuration file, `-` for standard input, or a Git or
                                      oci:// URL; may be repeated
      -p, --project-name <NAME>       Project name
          --profile <NAME>            Specify a profile to enable; may be repeated
          --env-file <PATH>           Specify an alternate environment file; may be repeated
          --project-directory <PATH>  Specify an alternate working directory [default: the directory of
                                      the first Compose file]
          --all-resources             Include all resources, even those not used by services
          --parallel <NUM>            Control max parallelism of pulls, -1 for unlimited
          --progress <PROGRESS>       Set type of progress output [default: auto] [possible values:
                                      auto, tty, plain, json, quiet]
          --ansi <ANSI>               Control when to print ANSI control characters [default: auto]
                                      [possible values: auto, always, never]
      -c, --context <CONTEXT>         Name of the context to use [default: `WHARFIE_CONTEXT`, or the
                                      current context]
      -H, --host <ADDRESS>            Daemon socket to connect to [default:
                                      unix:///run/wharfie/wharfie.sock, started on demand] [env:
                                      WHARFIE_HOST]
          --tlsverify                 Use TLS and verify the remote
          --tlscacert <PATH>          Trust certs signed only by this CA [default: ~/.docker/ca.pem]
          --tlscert <PATH>            Path to TLS certificate file [default: ~/.docker/cert.pem]
          --tlskey <PATH>             Path to TLS key file [default: ~/.docker/key.pem]
          --dry-run                   Show what the command would change, without changing anything
      -h, --help                      Print help
      -V, --version                   Print version

    Examples:
      # Start the stack in compose.yaml and wait until it is healthy
      wharfie up -d --wait

      # Follow the logs of the web service
      wharfie logs -f web

      # Preview what `up` would change
      wharfie plan

      # Revert the web service to its previous version
      wharfie rollback web

      # Create a cluster and print the command that joins other hosts
      wharfie cluster init

    Run `wharfie COMMAND --help` for more information on a command.
    ");
}

#[test]
fn the_help_of_a_command_explains_its_options() {
    assert_snapshot!(TestProject::empty().run("logs --help"), @r#"
    View output from containers

    Usage: wharfie logs [OPTIONS] [SERVICES]...

    Arguments:
      [SERVICES]...  Services to show [default: all]

    Options:
      -f, --follow         Follow log output
      -n, --tail <TAIL>    Number of lines to show from the end of the logs for each container [default:
                           all]
          --since <TIME>   Show logs since timestamp (e.g. 2026-01-02T13:23:37Z) or relative (e.g. 42m
                           for 42 minutes)
          --until <TIME>   Show logs before a timestamp (e.g. 2026-01-02T13:23:37Z) or relative (e.g.
                           42m for 42 minutes)
      -t, --timestamps     Show timestamps
          --no-color       Produce monochrome output
          --no-log-prefix  Don't print prefix in logs
          --index <NUM>    Index of the container if the service has multiple replicas
          --dry-run        Show what the command would change, without changing anything
      -h, --help           Print help

    Examples:
      # Follow the logs of the web service
      wharfie logs -f web

      # Show the last 10 minutes of all logs, with timestamps
      wharfie logs --since 10m --timestamps
    "#);
}

#[test]
fn the_version_can_be_short_or_json() {
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        TestProject::empty().run("version --short"),
        format!("{version}\n")
    );
    assert_eq!(
        TestProject::empty().run("version"),
        format!("wharfie version {version}\n")
    );
    assert_eq!(
        TestProject::empty().run("version -f json"),
        format!("{{\"version\":\"{version}\"}}\n")
    );
}
