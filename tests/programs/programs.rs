//! The rows of the table: real programs, and the properties that decide what they are promised.
//!
//! Each program has a Compose file with its name in `stacks/`.

pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) known_for: &'static str,
    /// By their names in `examples/images.sh` and `tests/programs/images.sh`.
    pub(crate) images: &'static [&'static str],
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// Keeps nothing, and answers each request with its version and its slot.
    Server(Server),
    /// Stores the key of each request.
    Store(Store),
}

#[derive(Clone, Copy)]
pub(crate) struct Server {
    pub(crate) has_health_check: bool,
    pub(crate) route: Route,
}

/// How requests reach the replicas of a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// A new connection to the service's address for each request, so every replica gets some.
    Balanced,
    /// A connection that is kept, or a published port. One replica may get all requests.
    Sticky,
    /// The addresses that the containers had at the start.
    Containers,
}

#[derive(Clone, Copy)]
pub(crate) struct Store {
    pub(crate) medium: Medium,
    pub(crate) replicas: Replicas,
    /// What the program logs when it starts after it was not shut down properly.
    pub(crate) crash_message: Option<&'static str>,
}

/// Where a key is when the program acknowledges it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Medium {
    /// In this directory.
    Disk(&'static str),
    /// In memory. The program writes it to this directory when it shuts down.
    DiskAtExit(&'static str),
    Memory,
}

/// What several replicas of a store are to each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replicas {
    /// Each has its own data, and the client addresses them in turn.
    Shards,
    /// Like shards, but they replicate all data, and need a majority.
    Members,
    /// All open the same files.
    SharedFiles,
    /// The program serves through a mount point on the host, which only one can use.
    OneMount,
}

impl Program {
    pub(crate) fn store(&self) -> Option<Store> {
        match self.kind {
            Kind::Server(_) => None,
            Kind::Store(store) => Some(store),
        }
    }
}

impl Medium {
    pub(crate) fn directory(self) -> Option<&'static str> {
        match self {
            Self::Disk(directory) | Self::DiskAtExit(directory) => Some(directory),
            Self::Memory => None,
        }
    }
}

const fn server(route: Route) -> Kind {
    Kind::Server(Server {
        has_health_check: true,
        route,
    })
}

const fn store(medium: Medium, replicas: Replicas, crash_message: Option<&'static str>) -> Kind {
    Kind::Store(Store {
        medium,
        replicas,
        crash_message,
    })
}

const POSTGRES: Kind = store(
    Medium::Disk("/var/lib/postgresql/data"),
    Replicas::Shards,
    Some("automatic recovery in progress"),
);

/// The programs that need only the examples' images come first, because they make up the slice.
pub(crate) const PROGRAMS: &[Program] = &[
    Program {
        name: "nginx",
        known_for: "keeps the address of its upstream for as long as it runs",
        images: &["nginx", "busybox"],
        kind: server(Route::Balanced),
    },
    Program {
        name: "redis",
        known_for: "replaces its files while it runs",
        images: &["redis"],
        kind: store(Medium::Disk("/data"), Replicas::Shards, None),
    },
    Program {
        name: "httpd",
        known_for: "dies at once on SIGTERM, with its requests",
        images: &["busybox"],
        kind: server(Route::Balanced),
    },
    Program {
        name: "postgres",
        known_for: "waits for its sessions on SIGTERM, and wants SIGINT",
        images: &["postgres"],
        kind: POSTGRES,
    },
    Program {
        name: "sqlite",
        known_for: "shares its files through locks and memory, on one host only",
        images: &["python", "busybox"],
        kind: store(Medium::Disk("/data"), Replicas::SharedFiles, None),
    },
    Program {
        name: "grpc",
        known_for: "keeps one connection, and its address for 30 seconds",
        images: &["python"],
        kind: server(Route::Sticky),
    },
    Program {
        name: "http-server",
        known_for: "needs seconds to listen, and has no health check",
        images: &["python", "busybox"],
        kind: Kind::Server(Server {
            has_health_check: false,
            route: Route::Balanced,
        }),
    },
    Program {
        name: "gunicorn",
        known_for: "needs seconds to listen, and serves a published port",
        images: &["gunicorn", "busybox"],
        kind: server(Route::Sticky),
    },
    Program {
        name: "etcd",
        known_for: "counts its members, and knows them by name",
        images: &["etcd"],
        kind: store(Medium::Disk("/data"), Replicas::Members, None),
    },
    Program {
        name: "pgbouncer",
        known_for: "keeps a pool of connections to its database",
        images: &["pgbouncer", "postgres"],
        kind: POSTGRES,
    },
    Program {
        name: "haproxy",
        known_for: "keeps the address of each replica for as long as it runs",
        images: &["haproxy", "nginx", "busybox"],
        kind: server(Route::Containers),
    },
    Program {
        name: "jvm",
        known_for: "keeps an address for 30 seconds",
        images: &["java", "nginx"],
        kind: server(Route::Sticky),
    },
    Program {
        name: "rclone",
        known_for: "shares a FUSE mount with the host and other containers",
        images: &["rclone", "busybox"],
        kind: store(Medium::Disk("/data"), Replicas::OneMount, None),
    },
    Program {
        name: "mosquitto",
        known_for: "saves its messages only when it shuts down",
        images: &["mosquitto"],
        kind: store(Medium::DiskAtExit("/data"), Replicas::Shards, None),
    },
    Program {
        name: "mariadb",
        known_for: "locks its files, and needs time to shut down",
        images: &["mariadb"],
        kind: store(
            Medium::Disk("/var/lib/mysql"),
            Replicas::Shards,
            Some("Starting crash recovery"),
        ),
    },
    Program {
        name: "memcached",
        known_for: "loses everything when it restarts",
        images: &["memcached"],
        kind: store(Medium::Memory, Replicas::Shards, None),
    },
];
