//! The platforms of a release, and the names of their files.

use super::VERSION;

/// The oldest C library that the Linux binaries run with, as in Debian 10 and RHEL 8. Ubuntu 20.04 has 2.31.
pub(super) const GLIBC: &str = "2.28";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Target {
    LinuxAmd64,
    LinuxArm64,
    DarwinArm64,
}

impl Target {
    pub(super) fn is_linux(self) -> bool {
        self != Self::DarwinArm64
    }

    /// Returns rustc's name for the target.
    pub(super) fn triple(self) -> &'static str {
        match self {
            Self::LinuxAmd64 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm64 => "aarch64-unknown-linux-gnu",
            Self::DarwinArm64 => "aarch64-apple-darwin",
        }
    }

    /// Returns the name of one of the target's files. `install.sh` and `wharfie cluster init` look for these names.
    pub(super) fn file_name(self, extension: &str) -> String {
        let platform = match self {
            Self::LinuxAmd64 => "linux-amd64",
            Self::LinuxArm64 => "linux-arm64",
            Self::DarwinArm64 => "darwin-arm64",
        };
        format!("wharfie-{VERSION}-{platform}.{extension}")
    }
}
