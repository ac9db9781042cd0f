//! The clustered programs, and how each is spread over the hosts.

pub(super) struct Case {
    /// Also the name of the project, and of its file in `stacks/clusters`.
    pub(super) name: &'static str,
    /// By their names in `examples/images.sh` and `tests/programs/images.sh`.
    pub(super) images: &'static [&'static str],
    pub(super) needs_micromamba: bool,
    /// The services that have `$VERSION`, so that an update replaces them.
    pub(super) updated: &'static [&'static str],
    /// The services with data that belong on each host, starting with the manager. Each has a volume
    /// with its own name.
    pub(super) members: [&'static [&'static str]; 3],
    pub(super) failover: Failover,
}

/// How a program gets over the loss of a host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failover {
    /// The other members take over, and lose nothing.
    Election,
    /// The member starts on another host, from its last snapshot.
    Snapshot,
}

pub(super) const CASES: &[Case] = &[
    // The second failover leads back to the first master.
    Case {
        name: "sentinel",
        images: &["redis", "sentinel"],
        needs_micromamba: false,
        updated: &["redis1", "redis2", "sentinel1", "sentinel2", "sentinel3"],
        members: [
            &["sentinel3"],
            &["redis1", "sentinel1"],
            &["redis2", "sentinel2"],
        ],
        failover: Failover::Election,
    },
    Case {
        name: "nats",
        images: &["nats", "drivers"],
        needs_micromamba: false,
        updated: &["nats1", "nats2", "nats3"],
        members: [&["nats3"], &["nats1"], &["nats2"]],
        failover: Failover::Election,
    },
    Case {
        name: "mongo",
        images: &["mongo", "drivers"],
        needs_micromamba: true,
        updated: &["mongo1", "mongo2", "mongo3"],
        members: [&["mongo3"], &["mongo1"], &["mongo2"]],
        failover: Failover::Election,
    },
    Case {
        name: "rabbitmq",
        images: &["rabbitmq", "drivers"],
        needs_micromamba: false,
        updated: &["rabbit1", "rabbit2", "rabbit3"],
        members: [&["rabbit3"], &["rabbit1"], &["rabbit2"]],
        failover: Failover::Election,
    },
    // It has no update, which gives a container a new host name, as in Docker Compose.
    Case {
        name: "rabbitmq-single",
        images: &["rabbitmq", "drivers"],
        needs_micromamba: false,
        updated: &[],
        members: [&[], &["rabbit"], &[]],
        failover: Failover::Snapshot,
    },
    Case {
        name: "traefik",
        images: &["traefik", "nginx"],
        needs_micromamba: true,
        updated: &["web"],
        members: [&[], &["files"], &[]],
        failover: Failover::Snapshot,
    },
];

impl Case {
    pub(super) fn all_members(&self) -> Vec<&'static str> {
        self.members.concat()
    }

    /// Returns the workers that get a member.
    pub(super) fn workers(&self) -> impl Iterator<Item = usize> {
        (1..self.members.len()).filter(|host| !self.members[*host].is_empty())
    }
}
