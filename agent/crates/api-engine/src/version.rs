//! Docker Engine API versions, and the fields that exist only in some of them.
//!
//! Handlers describe an object with the fields of all versions, and [`ApiVersion::select`] removes
//! the fields that the requested version lacks. A request without a version gets all fields;
//! wharfie's own client and other nodes send no version.
//!
//! Source: moby `api/docs/CHANGELOG.md`.

use std::ops::Range;

use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::docker::{API_VERSION, MIN_API_VERSION};
use super::error::{EngineError, bad_request};

/// The minor number of the version in a request's path.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApiVersion(Option<u32>);

/// Version-specific fields: the versions that have them, a JSON pointer to their object, and their
/// names.
type Fields = &'static [(Range<u32>, &'static str, &'static str)];

const fn before(minor: u32) -> Range<u32> {
    0..minor
}

const fn since(minor: u32) -> Range<u32> {
    minor..u32::MAX
}

pub(super) const INFO: Fields = &[
    (before(42), "", "KernelMemory"),
    (since(44), "", "CDISpecDirs"),
    (since(49), "", "FirewallBackend"),
    (before(49), "/ContainerdCommit", "Expected"),
    (before(49), "/RuncCommit", "Expected"),
    (before(49), "/InitCommit", "Expected"),
    (
        before(49),
        "/RegistryConfig",
        "AllowNondistributableArtifactsCIDRs AllowNondistributableArtifactsHostnames",
    ),
    (before(50), "", "BridgeNfIptables BridgeNfIp6tables"),
    (before(52), "", "KernelMemoryTCP"),
];

pub(super) const CONTAINER: Fields = &[
    (before(42), "/HostConfig", "KernelMemory"),
    (before(52), "/HostConfig", "KernelMemoryTCP"),
    (before(52), "/Config", "MacAddress OnBuild"),
    (
        before(52),
        "/NetworkSettings",
        "Bridge HairpinMode LinkLocalIPv6Address LinkLocalIPv6PrefixLen SecondaryIPAddresses \
         SecondaryIPv6Addresses EndpointID Gateway GlobalIPv6Address GlobalIPv6PrefixLen \
         IPAddress IPPrefixLen IPv6Gateway MacAddress",
    ),
];

pub(super) const CONTAINER_ROW: Fields = &[
    (since(46), "/HostConfig", "Annotations"),
    (since(52), "", "Health"),
];

/// `ContainerConfig` stays after 1.44: Docker Compose 1 asks for the server's newest version, and fails without it.
pub(super) const IMAGE: Fields = &[
    (before(44), "", "VirtualSize"),
    (before(45), "", "Container"),
    (
        before(50),
        "/Config",
        "Hostname Domainname AttachStdin AttachStdout AttachStderr Tty OpenStdin StdinOnce Image",
    ),
];

pub(super) const NETWORK: Fields = &[(since(52), "", "Status")];

pub(super) const EVENT: Fields = &[(before(52), "", "status id from")];

pub(super) const DISK_USAGE: Fields = &[
    (before(42), "", "BuilderSize"),
    (
        since(52),
        "",
        "ImageUsage ContainerUsage VolumeUsage BuildCacheUsage",
    ),
];

impl ApiVersion {
    /// Parses a version such as `v1.44`. Returns `None` for any other path segment.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::BadRequest`] with Docker's message, from which clients extract the
    /// version to try next.
    pub fn parse(segment: &str) -> Result<Option<Self>, EngineError> {
        let text = segment.strip_prefix('v').unwrap_or_default();
        match numbers(text) {
            None => Ok(None),
            old if old < numbers(MIN_API_VERSION) => Err(bad_request(format!(
                "client version {text} is too old. Minimum supported API version is {MIN_API_VERSION}, please upgrade your client to a newer version"
            ))),
            new if new > numbers(API_VERSION) => Err(bad_request(format!(
                "client version {text} is too new. Maximum supported API version is {API_VERSION}"
            ))),
            Some((_, minor)) => Ok(Some(Self(Some(minor)))),
        }
    }

    /// Returns whether the version is at least `minor`. Returns `false` for a request without a
    /// version.
    pub(super) fn is_at_least(self, minor: u32) -> bool {
        self.0 >= Some(minor)
    }

    /// Returns whether the version is older than `minor`. Returns `false` for a request without a
    /// version.
    pub fn is_before(self, minor: u32) -> bool {
        self.0.is_some_and(|own| own < minor)
    }

    /// Removes the fields that this version does not have.
    pub(super) fn select<T>(self, fields: Fields, body: T) -> Selected<T> {
        Selected {
            version: self,
            fields,
            body,
        }
    }
}

/// Serializes a body with only the fields of one version, and with sorted keys like [`Sorted`](crate::sorted::Sorted).
pub(super) struct Selected<T> {
    version: ApiVersion,
    fields: Fields,
    body: T,
}

impl<T: Serialize> Serialize for Selected<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut body = serde_json::to_value(&self.body).map_err(S::Error::custom)?;
        for (versions, pointer, names) in self.fields {
            if self
                .version
                .0
                .is_some_and(|minor| !versions.contains(&minor))
                && let Some(Value::Object(object)) = body.pointer_mut(pointer)
            {
                for name in names.split(' ') {
                    object.remove(name);
                }
            }
        }
        body.serialize(serializer)
    }
}

fn numbers(version: &str) -> Option<(u32, u32)> {
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}
