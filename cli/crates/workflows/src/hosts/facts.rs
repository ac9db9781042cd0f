//! What a host is like, and whether wharfie can be set up or upgraded on it. Pure.

use std::net::IpAddr;

use thiserror::Error;

use super::shell::Values;
use crate::error::CliError;

/// Where the program is installed on a host that has none.
pub(super) const PROGRAM: &str = "/usr/local/bin/wharfie";
/// Where the Debian package has it.
const PACKAGE_PROGRAM: &str = "/usr/bin/wharfie";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Architecture {
    Amd64,
    Arm64,
}

impl Architecture {
    /// Parses a name as `uname -m` and Rust spell it.
    pub(super) fn of_machine(machine: &str) -> Option<Self> {
        match machine {
            "x86_64" => Some(Self::Amd64),
            "aarch64" => Some(Self::Arm64),
            _ => None,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }
}

/// Why a host is refused before anything has changed.
#[derive(Debug, PartialEq, Eq, Error)]
pub(super) enum Unsuitable {
    #[error("the login did not run a shell command")]
    NoShell,
    #[error("a node needs Linux on x86_64 or aarch64, and this is {0}")]
    Platform(String),
    #[error("the user {0} is not root, and cannot use sudo without a password")]
    NoRoot(String),
    #[error("/usr/local/bin is not in the PATH of ssh commands")]
    Path,
    #[error("the program `nft` is missing")]
    NoNft,
    #[error("without systemd, only root can start the node again after a reboot")]
    NoSystemd,
    #[error("wharfie was installed by a package")]
    Packaged,
    #[error("the node was not started from {0} by its systemd service or by a wharfie command")]
    StartedOtherwise(String),
}

impl Unsuitable {
    pub(super) fn with_hint(self) -> CliError {
        let hint = match &self {
            Self::NoShell => "Use an account that has a shell and no forced command.".to_owned(),
            Self::Platform(_) => "Use another host.".to_owned(),
            Self::NoRoot(user) => format!(
                "Log in as root, or add the line `{user} ALL=(ALL) NOPASSWD: ALL` with `visudo`."
            ),
            Self::Path => "Add it, for example with `SetEnv` in sshd_config.".to_owned(),
            Self::NoNft => {
                "Install the package `nftables` on the host, and run this command again.".to_owned()
            }
            Self::NoSystemd => "Log in as root.".to_owned(),
            Self::Packaged => "Install the newer package on one node at a time.".to_owned(),
            Self::StartedOtherwise(_) => {
                "Run `wharfie agent install` on the host, or upgrade by hand as described in docs/how-to/operating.md.".to_owned()
            }
        };
        CliError::from(self).hint(hint)
    }
}

/// The account that ssh logs in to.
#[derive(Debug)]
pub(super) struct Login {
    pub(super) architecture: Architecture,
    pub(super) user: String,
    pub(super) is_root: bool,
    pub(super) is_in_group: bool,
    /// The `wharfie` that ssh commands find.
    pub(super) program: Option<String>,
    /// The host's own address on the ssh connection, if other hosts could use it too.
    pub(super) address: Option<IpAddr>,
}

impl Login {
    /// Reads the output of `describe_login`.
    pub(super) fn read(values: &Values) -> Result<Self, Unsuitable> {
        let required = |key| text(values, key).ok_or(Unsuitable::NoShell);
        let (system, machine) = (required("system")?, required("machine")?);
        let architecture = Architecture::of_machine(machine)
            .filter(|_| system == "Linux")
            .ok_or_else(|| Unsuitable::Platform(format!("{system} on {machine}")))?;
        let user = required("user")?.to_owned();
        if !flag(values, "root") && !flag(values, "sudo") {
            return Err(Unsuitable::NoRoot(user));
        }
        let program = text(values, "program").map(str::to_owned);
        if program.is_none() && !flag(values, "local_bin") {
            return Err(Unsuitable::Path);
        }
        // SSH_CONNECTION has the client's address and port, then the server's. Nodes prefer IPv4.
        let address = text(values, "connection")
            .and_then(|text| text.split(' ').nth(2)?.parse::<IpAddr>().ok())
            .filter(|address| address.is_ipv4() && !address.is_loopback());
        Ok(Self {
            architecture,
            user,
            is_root: flag(values, "root"),
            is_in_group: flag(values, "in_group"),
            program,
            address,
        })
    }

    /// Returns where the program is, or will be.
    pub(super) fn program_path(&self) -> &str {
        self.program.as_deref().unwrap_or(PROGRAM)
    }
}

/// How the node of a host runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    Stopped,
    Service(u32),
    /// A command has started it.
    Detached(u32),
    /// It has a socket, but its options or its program are unknown.
    Other,
}

/// The state of a host's systemd service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    NoSystemd,
    Missing,
    Disabled,
    Enabled,
}

#[derive(Debug)]
pub(super) struct Facts {
    pub(super) login: Login,
    /// The same for two addresses of one host.
    pub(super) identity: String,
    pub(super) process: Process,
    pub(super) service: Service,
    has_nft: bool,
    pub(super) has_docker: bool,
    pub(super) has_group: bool,
    pub(super) has_data_root: bool,
    pub(super) has_exec_root: bool,
    pub(super) has_unlock_key: bool,
}

impl Facts {
    /// Reads the output of `describe_host`.
    pub(super) fn read(login: Login, values: &Values) -> Result<Self, Unsuitable> {
        let flag = |key| flag(values, key);
        let service = if !flag("systemd") {
            Service::NoSystemd
        } else if !flag("unit") {
            Service::Missing
        } else if flag("enabled") {
            Service::Enabled
        } else {
            Service::Disabled
        };
        let identity = text(values, "identity").ok_or(Unsuitable::NoShell)?;
        Ok(Self {
            login,
            identity: identity.to_owned(),
            process: Process::read(values),
            service,
            has_nft: flag("nft"),
            has_docker: flag("docker"),
            has_group: flag("group"),
            has_data_root: flag("data_root"),
            has_exec_root: flag("exec_root"),
            has_unlock_key: flag("unlock_key"),
        })
    }

    /// Checks what can be seen without the program. A node checks the kernel when it starts.
    pub(super) fn check_for_setup(&self) -> Result<(), Unsuitable> {
        if !self.has_nft {
            return Err(Unsuitable::NoNft);
        }
        // This user's commands would start an empty rootless node instead, and deploy to that.
        if self.service == Service::NoSystemd && !self.login.is_root {
            return Err(Unsuitable::NoSystemd);
        }
        Ok(())
    }

    pub(super) fn check_for_upgrade(&self) -> Result<(), Unsuitable> {
        let program = self.login.program_path();
        if program == PACKAGE_PROGRAM {
            return Err(Unsuitable::Packaged);
        }
        match self.process {
            Process::Service(_) | Process::Detached(_) => Ok(()),
            Process::Stopped | Process::Other => {
                Err(Unsuitable::StartedOtherwise(program.to_owned()))
            }
        }
    }
}

impl Process {
    /// Reads the output of `describe_host`.
    pub(super) fn read(values: &Values) -> Self {
        let pid = |key| text(values, key)?.parse::<u32>().ok();
        match (pid("service_pid"), pid("detached_pid")) {
            (Some(pid), _) => Self::Service(pid),
            (None, Some(pid)) => Self::Detached(pid),
            (None, None) if flag(values, "socket") => Self::Other,
            (None, None) => Self::Stopped,
        }
    }
}

fn text<'a>(values: &'a Values, key: &str) -> Option<&'a str> {
    let value = values.get(key)?;
    Some(value.as_str()).filter(|value| !value.is_empty())
}

fn flag(values: &Values, key: &str) -> bool {
    text(values, key) == Some("yes")
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::shell::values;
    use super::*;

    /// Returns the facts of an empty host with systemd, after changes such as `root=no`.
    pub(in crate::hosts) fn facts(changes: &str) -> Result<Facts, Unsuitable> {
        let empty = "system=Linux machine=x86_64 user=ann root=yes local_bin=yes identity=a \
                     nft=yes systemd=yes";
        let values = values(&format!("{empty} {changes}").replace(' ', "\n"));
        Facts::read(Login::read(&values)?, &values)
    }

    #[test]
    fn refuses_hosts_that_cannot_run_a_node() {
        let check = |changes| facts(changes).and_then(|facts| facts.check_for_setup());
        assert_eq!(check(""), Ok(()));
        assert_eq!(check("machine=aarch64 root=no sudo=yes"), Ok(()));
        assert_eq!(check("systemd=no"), Ok(()));
        assert_eq!(check("system="), Err(Unsuitable::NoShell));
        let platform = |name: &str| Err(Unsuitable::Platform(name.to_owned()));
        assert_eq!(check("machine=armv7l"), platform("Linux on armv7l"));
        assert_eq!(check("system=Darwin"), platform("Darwin on x86_64"));
        assert_eq!(check("root=no"), Err(Unsuitable::NoRoot("ann".into())));
        assert_eq!(check("local_bin=no"), Err(Unsuitable::Path));
        assert_eq!(check("nft=no"), Err(Unsuitable::NoNft));
        assert_eq!(
            check("root=no sudo=yes systemd=no"),
            Err(Unsuitable::NoSystemd)
        );
    }

    #[test]
    fn upgrades_only_a_node_that_it_can_restart_in_the_same_way() {
        let check = |changes| facts(changes).and_then(|facts| facts.check_for_upgrade());
        assert_eq!(check("service_pid=7"), Ok(()));
        assert_eq!(check("detached_pid=7"), Ok(()));
        assert_eq!(
            check("socket=yes"),
            Err(Unsuitable::StartedOtherwise(PROGRAM.into()))
        );
        assert_eq!(
            check("service_pid=7 program=/usr/bin/wharfie"),
            Err(Unsuitable::Packaged)
        );
    }
}
