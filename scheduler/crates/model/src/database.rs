//! Recognizes database servers, and the directory in which they keep their files.
//!
//! A server's own lock does not reach into another container: PostgreSQL, for one, compares process IDs.
//!
//! Source: the images' own documentation on Docker Hub, as of 2026.

use std::path::{Path, PathBuf};

use wharfie_syntax::path::clean;

use super::container::ContainerSpec;

/// A stateful server.
#[derive(Debug)]
pub struct Database {
    /// The last component of repository names.
    names: &'static [&'static str],
    /// The commands that start the server.
    programs: &'static [&'static str],
    pub port: u16,
    /// The default data directories of its images. That of the official image comes first.
    pub directories: &'static [&'static str],
    /// Whether it is often run without keeping its data.
    pub is_cache: bool,
}

const fn database(
    names: &'static [&'static str],
    programs: &'static [&'static str],
    port: u16,
    directories: &'static [&'static str],
) -> Database {
    Database {
        names,
        programs,
        port,
        directories,
        is_cache: false,
    }
}

#[rustfmt::skip]
static DATABASES: &[Database] = &[
    database(&["postgres", "postgresql", "postgis", "timescaledb", "pgvector"], &["postgres", "postmaster", "pg_ctl"], 5432,
        &["/var/lib/postgresql/data", "/var/lib/postgresql/18/docker", "/bitnami/postgresql"]),
    database(&["mysql", "mariadb", "percona", "mysql-server"], &["mysqld", "mariadbd", "mysqld_safe"], 3306,
        &["/var/lib/mysql", "/bitnami/mysql", "/bitnami/mariadb"]),
    database(&["mongo", "mongodb", "mongodb-community-server"], &["mongod"], 27017, &["/data/db", "/bitnami/mongodb"]),
    database(&["elasticsearch"], &["elasticsearch"], 9200, &["/usr/share/elasticsearch/data"]),
    database(&["opensearch"], &["opensearch"], 9200, &["/usr/share/opensearch/data"]),
    database(&["cassandra"], &["cassandra"], 9042, &["/var/lib/cassandra"]),
    database(&["couchdb"], &["couchdb"], 5984, &["/opt/couchdb/data"]),
    database(&["influxdb"], &["influxd"], 8086, &["/var/lib/influxdb2", "/var/lib/influxdb"]),
    database(&["clickhouse", "clickhouse-server"], &["clickhouse-server"], 8123, &["/var/lib/clickhouse"]),
    database(&["neo4j"], &["neo4j"], 7687, &["/data"]),
    Database { is_cache: true, ..database(&["redis", "valkey", "keydb", "dragonfly"],
        &["redis-server", "valkey-server", "keydb-server", "dragonfly"], 6379, &["/data", "/bitnami/redis/data"]) },
    Database { is_cache: true, ..database(&["memcached"], &["memcached"], 11211, &[]) },
];

/// The options with which these servers take another data directory.
const DIRECTORY_OPTIONS: [&str; 4] = ["-D", "--datadir", "--dbpath", "--dir"];
/// With these arguments, a server's program does not serve its files. The last ones are modes of `pg_ctl`.
const IDLE_OPTIONS: [&str; 13] = [
    "--help",
    "--version",
    "-V",
    "--sentinel",
    "--initialize",
    "--initialize-insecure",
    "init",
    "initdb",
    "logrotate",
    "promote",
    "reload",
    "status",
    "stop",
];

/// How a container relates to a database.
#[derive(Debug, PartialEq, Eq)]
pub struct Usage {
    /// The paths in the container at which the data may be.
    pub directories: Vec<PathBuf>,
    /// Whether an option or a variable names the directory, which is then the only one.
    pub is_explicit: bool,
    /// Whether its command is known to start the server. Otherwise, it may be a client or a script.
    pub is_server: bool,
    /// As in [`Database::is_cache`].
    pub is_cache: bool,
}

/// Returns the database that an image is known for, by its name.
pub fn of_image(image: &str) -> Option<&'static Database> {
    let name = image
        .split('@')
        .next()?
        .rsplit('/')
        .next()?
        .split(':')
        .next()?;
    DATABASES.iter().find(|it| it.names.contains(&name))
}

/// Recognizes a database by the container's command, by its image, or by a mount at a data directory.
pub fn usage(container: &ContainerSpec) -> Option<Usage> {
    let commands = commands(container);
    let by_command = commands.iter().find_map(|command| {
        let program = file_name(command.first()?);
        let database = DATABASES.iter().find(|it| it.programs.contains(&program))?;
        Some((database, command.as_slice()))
    });
    // The entrypoints of the official images pass options on to the server.
    let by_image = || {
        let command = commands.first().map_or(&[][..], Vec::as_slice);
        let starts =
            container.entrypoint.is_none() && command.first().is_none_or(|it| it.starts_with('-'));
        Some((of_image(&container.image).filter(|_| starts)?, command))
    };
    let (database, arguments, is_server) = match by_command.or_else(by_image) {
        Some((database, arguments)) => (
            database,
            arguments,
            !arguments.iter().any(|it| IDLE_OPTIONS.contains(it)),
        ),
        None => (
            of_image(&container.image).or_else(|| by_mount(container))?,
            &[][..],
            false,
        ),
    };
    let variable = || container.environment.get("PGDATA")?.as_deref();
    let working_dir = Path::new(container.working_dir.as_deref().unwrap_or_default());
    let absolute = |path: &str| {
        let path = working_dir.join(path);
        path.is_absolute().then(|| clean(&path))
    };
    let own = directory_option(arguments).or_else(variable);
    // A path that begins with a shell variable may be absolute.
    let own = own.filter(|path| !path.starts_with('$')).and_then(absolute);
    // Without an option, Redis keeps its files in the working directory.
    let current = absolute(".").filter(|_| database.is_cache && !database.directories.is_empty());
    let defaults = (current.into_iter()).chain(database.directories.iter().map(PathBuf::from));
    Some(Usage {
        is_explicit: own.is_some(),
        directories: own.map_or_else(|| defaults.collect(), |own| vec![own]),
        is_server,
        is_cache: database.is_cache,
    })
}

/// Returns whether a process with this name is a server that is known to change to its data directory.
pub fn works_in_its_directory(process: &str) -> bool {
    let redis = ["redis-server", "valkey-server", "keydb-server"];
    matches!(process, "postgres" | "postmaster") || redis.contains(&process)
}

/// Returns the [`Usage::directories`] of a server, given the entrypoint, the command, the environment and the working
/// directory of its image.
/// Returns none for any other container.
pub fn served(
    container: &ContainerSpec,
    entrypoint: &[String],
    cmd: &[String],
    env: &[String],
    working_dir: &str,
) -> Vec<PathBuf> {
    let mut merged = container.clone();
    // An image's empty working directory is the root.
    let of_image = || Path::new("/").join(working_dir).display().to_string();
    merged.working_dir.get_or_insert_with(of_image);
    if let Some(directory) = env.iter().find_map(|it| it.strip_prefix("PGDATA=")) {
        (merged.environment.entry("PGDATA".into())).or_insert_with(|| Some(directory.into()));
    }
    let own = container.command.as_deref().unwrap_or_default();
    let takes_cmd = own.first().is_none_or(|it| it.starts_with('-'));
    let command = [if takes_cmd { cmd } else { &[] }, own].concat();
    // An unknown entrypoint most likely executes its arguments.
    let of_image = [[entrypoint, &command].concat(), command];
    let of_image = (of_image.into_iter()).filter(|_| container.entrypoint.is_none());
    let mut commands = of_image.map(Some).chain([container.command.clone()]);
    let found = commands.find_map(|command| {
        merged.command = command;
        let usage = usage(&merged).filter(|it| it.is_server)?;
        Some(usage.directories)
    });
    found.unwrap_or_default()
}

/// Only directories with a database's name count: any program may use `/data` or `/data/db`.
fn by_mount(container: &ContainerSpec) -> Option<&'static Database> {
    DATABASES.iter().find(|database| {
        let mut named = database
            .directories
            .iter()
            .filter(|it| !it.starts_with("/data"));
        named.any(|directory| {
            let mut targets = container.mounts.iter().map(|it| Path::new(&it.target));
            targets
                .any(|target| target.iter().count() > 3 && Path::new(directory).starts_with(target))
        })
    })
}

/// Splits the command line into the commands of a shell script, each without its wrappers.
fn commands(container: &ContainerSpec) -> Vec<Vec<&str>> {
    let mut commands = vec![Vec::new()];
    for argument in container
        .entrypoint
        .iter()
        .chain(&container.command)
        .flatten()
    {
        for (index, part) in argument.split([';', '&', '|', '\n']).enumerate() {
            if index > 0 {
                commands.push(Vec::new());
            }
            if let Some(command) = commands.last_mut() {
                command.extend(
                    part.split_whitespace()
                        .map(|it| it.trim_matches(['"', '\''])),
                );
            }
        }
    }
    commands.iter().map(|it| unwrapped(it).to_vec()).collect()
}

fn unwrapped<'a, 'b>(mut words: &'a [&'b str]) -> &'a [&'b str] {
    while let [first, rest @ ..] = words {
        words = match (file_name(first), rest) {
            ("sh" | "bash" | "ash", [option, rest @ ..]) if option.starts_with('-') => rest,
            ("gosu" | "su-exec", [_user, rest @ ..]) => rest,
            ("exec" | "env" | "docker-entrypoint.sh", _) => rest,
            _ if first.contains('=') && !first.starts_with('-') => rest,
            _ => break,
        };
    }
    words
}

fn directory_option<'a>(arguments: &[&'a str]) -> Option<&'a str> {
    let mut words = arguments.iter().flat_map(|it| it.splitn(2, '='));
    let attached = || {
        arguments
            .iter()
            .find_map(|word| word.strip_prefix("-D/").and(word.get(2..)))
    };
    let option = words.find(|it| DIRECTORY_OPTIONS.contains(it));
    option.and_then(|_| words.next()).or_else(attached)
}

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::{Mount, MountSource};

    /// The arguments of the command are separated by commas. The container has a volume at `target`.
    #[track_caller]
    fn check(image: &str, command: &str, target: &str, expected: &str) {
        let container = ContainerSpec {
            image: image.into(),
            command: (!command.is_empty()).then(|| command.split(',').map(Into::into).collect()),
            mounts: vec![Mount {
                target: target.into(),
                read_only: false,
                source: MountSource::Anonymous { no_copy: false },
            }],
            ..ContainerSpec::default()
        };
        let found = usage(&container).map_or_else(String::new, |it| {
            let role = if it.is_server { "serves" } else { "sees" };
            format!("{role} {}", it.directories[0].display())
        });
        assert_eq!(found, expected);
    }

    #[test]
    fn a_server_is_told_from_its_clients() {
        let (serves, sees) = (
            "serves /var/lib/postgresql/data",
            "sees /var/lib/postgresql/data",
        );
        for command in [
            "",
            "-c,fsync=on",
            "postgres",
            "sh,-c,pg_ctl start -w; sleep 100",
            "sh,-c,chown a b && A=/b exec gosu postgres /bin/postgres",
        ] {
            check(
                "localhost:5000/library/postgres:15@sha256:00",
                command,
                "/x",
                serves,
            );
        }
        for command in [
            "psql,-U,postgres",
            "bash",
            "sh,-c,pg_dump postgres | gzip",
            "postgres,--version",
            "pg_ctl,status",
        ] {
            check("postgres", command, "/x", sees);
        }
    }

    #[test]
    fn another_image_is_recognized_by_its_command_or_its_mount() {
        check("mine", "mysqld", "/x", "serves /var/lib/mysql");
        check(
            "mine",
            "",
            "/var/lib/postgresql",
            "sees /var/lib/postgresql/data",
        );
        for target in ["/data", "/data/db", "/var/lib", "/"] {
            check("mine", "", target, "");
        }
    }

    #[test]
    fn the_command_of_an_image_counts_whatever_its_name() {
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(String::from));
        for (entrypoint, cmd, command, expected) in [
            ("/init.sh", "postgres", "", "/own"),
            ("/init.sh", "postgres", "-c fsync=on", "/own"),
            ("postgres", "", "-D /other", "/other"),
            ("postgres", "", "-D/other", "/other"),
            ("postgres", "", "-D ../other/.", "/other"),
            ("postgres", "", "-D .", "/work"),
            ("postgres", "", "-D /other/$NAME", "/other/$NAME"),
            ("/init.sh", "postgres", "psql", ""),
            ("/init.sh", "postgres", "--version", ""),
            ("", "nginx", "", ""),
        ] {
            let container = ContainerSpec {
                image: "mine".into(),
                command: (!command.is_empty()).then(|| words(command)),
                ..ContainerSpec::default()
            };
            let env = words("PGDATA=/own");
            let found = served(&container, &words(entrypoint), &words(cmd), &env, "/work");
            let found = PathBuf::from_iter(found);
            assert_eq!(
                found.to_str().unwrap(),
                expected,
                "{entrypoint} {cmd} {command}"
            );
        }
    }

    #[test]
    fn an_option_moves_the_data_directory() {
        check("redis:7", "redis-server,--dir,/one", "/x", "serves /one");
        check("mariadb", "--datadir=/two", "/x", "serves /two");
    }

    #[test]
    fn redis_serves_its_working_directory() {
        let container = ContainerSpec {
            image: "redis:7".into(),
            working_dir: Some("/srv".into()),
            ..ContainerSpec::default()
        };
        assert_eq!(usage(&container).unwrap().directories[0], Path::new("/srv"));
    }
}
