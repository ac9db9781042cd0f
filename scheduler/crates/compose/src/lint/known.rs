//! Facts about popular images.
//!
//! Source: the images' own documentation on Docker Hub, as of 2026.

/// The parts of an image reference, as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reference<'a> {
    pub(super) repository: &'a str,
    pub(super) tag: Option<&'a str>,
    pub(super) digest: Option<&'a str>,
}

impl<'a> Reference<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(digest)),
            None => (text, None),
        };
        // A colon before a slash belongs to the registry's port.
        let (repository, tag) = match name.rsplit_once(':') {
            Some((repository, tag)) if !tag.contains('/') => (repository, Some(tag)),
            _ => (name, None),
        };
        Self {
            repository,
            tag,
            digest,
        }
    }

    fn last_part(self) -> &'a str {
        self.repository
            .rsplit_once('/')
            .map_or(self.repository, |(_, last)| last)
    }

    /// Returns whether this is a Docker official image: `postgres`, `docker.io/library/postgres`.
    fn is_official(self) -> bool {
        let name = self.last_part();
        let prefix = self.repository.strip_suffix(name).unwrap_or_default();
        matches!(
            prefix,
            "" | "library/" | "docker.io/" | "docker.io/library/"
        )
    }
}

/// Official images that define no health check.
static WITHOUT_HEALTHCHECK: &[&str] = &[
    "alpine",
    "busybox",
    "caddy",
    "cassandra",
    "couchdb",
    "debian",
    "eclipse-temurin",
    "golang",
    "haproxy",
    "httpd",
    "influxdb",
    "mariadb",
    "memcached",
    "mongo",
    "mysql",
    "nginx",
    "node",
    "php",
    "postgres",
    "python",
    "rabbitmq",
    "redis",
    "ruby",
    "traefik",
    "ubuntu",
    "valkey",
];

/// Returns the `VOLUME` in which an official image keeps its database, if the reference tells.
pub(super) fn data_volume(image: &str) -> Option<&'static str> {
    let reference = Reference::parse(image);
    let major = || reference.tag?.split(['.', '-']).next()?.parse::<u32>().ok();
    match reference.last_part() {
        _ if !reference.is_official() => None,
        "postgres" if major()? < 18 => Some("/var/lib/postgresql/data"),
        "postgres" => Some("/var/lib/postgresql"),
        "mysql" | "mariadb" => Some("/var/lib/mysql"),
        "mongo" => Some("/data/db"),
        _ => None,
    }
}

/// Returns whether the image is known to define no health check. Returns false for unknown images.
pub(super) fn has_no_healthcheck(image: &str) -> bool {
    let reference = Reference::parse(image);
    reference.is_official() && WITHOUT_HEALTHCHECK.contains(&reference.last_part())
}
