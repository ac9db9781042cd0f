//! A host on which this client is root, and the files of its program.
//!
//! ```text
//! stage ─► wharfie.new ─ replace ─► wharfie ─ replace ─► wharfie.previous ─ restore ─► wharfie
//! ```
//!
//! Each arrow on the host is a rename or a link, so `wharfie` is always a complete program.

use std::net::IpAddr;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use wharfie_client::{Client, Endpoint, SshAddress};

use super::facts::{Facts, Login, Process, Unsuitable};
use super::release::Programs;
use super::shell::{Privilege, Shell, Values, quote};
use crate::error::CliError;
use crate::project::Context;

const UPGRADE_LOCK: &str = "/run/wharfie-upgrade.lock";

pub struct Host {
    pub(super) shell: Shell,
    /// As they were before this command changed anything.
    pub(super) facts: Facts,
}

impl Host {
    /// Logs in and looks at the host, without changing it.
    pub async fn inspect(address: &SshAddress) -> Result<Self, CliError> {
        let inspected = async {
            let mut shell = Shell {
                address: address.clone(),
                privilege: Privilege::Login,
            };
            let login = Login::read(&shell.run("describe_login").await?);
            let login = login.map_err(Unsuitable::with_hint)?;
            if !login.is_root {
                shell.privilege = Privilege::Sudo;
            }
            let command = format!("describe_host {}", quote(login.program_path()));
            let facts = Facts::read(login, &shell.run(&command).await?);
            let facts = facts.map_err(Unsuitable::with_hint)?;
            Ok::<Self, CliError>(Self { shell, facts })
        };
        (inspected.await).map_err(|error| error.context(address.to_string()))
    }

    pub fn address(&self) -> &SshAddress {
        &self.shell.address
    }

    pub fn endpoint(&self) -> Endpoint {
        Endpoint::Ssh(self.address().clone())
    }

    /// Returns a client for the host's node.
    pub fn client(&self, context: &Context) -> Client {
        context.connect(self.endpoint())
    }

    /// Returns the host's own IP address on which ssh has reached it.
    pub fn reached_at(&self) -> Option<IpAddr> {
        self.facts.login.address
    }

    pub fn is_same_as(&self, other: &Self) -> bool {
        self.facts.identity == other.facts.identity
    }

    /// Returns whether a manager of a locked cluster could restart without the unlock key.
    pub fn remembers_unlock_key(&self) -> bool {
        self.facts.has_unlock_key
    }

    /// Puts the host's address in front of an error.
    pub fn blame(&self, error: impl Into<CliError>) -> CliError {
        let error: CliError = error.into();
        error.context(self.address().to_string())
    }

    pub fn check_for_upgrade(&self) -> Result<(), CliError> {
        let checked = self.facts.check_for_upgrade();
        checked.map_err(|reason| self.blame(reason.with_hint()))
    }

    /// Copies a program that runs on this host to `wharfie.new`, and returns its version.
    pub async fn stage(&self, programs: &Programs) -> Result<String, CliError> {
        let architecture = self.facts.login.architecture;
        let Some(own) = programs.own(architecture).await? else {
            return self.upload(programs.released(architecture).await?).await;
        };
        // It may have been built for a newer C library than the host has, and releases are not.
        match self.upload(own).await {
            Ok(version) => Ok(version),
            Err(error) => match programs.released(architecture).await {
                Ok(released) => self.upload(released).await,
                Err(_) => Err(error),
            },
        }
    }

    /// Returns whether the staged program is the one that is installed.
    pub async fn has_staged_program(&self) -> Result<bool, CliError> {
        let values = self.run("flag same cmp -s PROGRAM PROGRAM.new").await?;
        Ok(values.get("same").is_some_and(|value| value == "yes"))
    }

    /// Restarts the node with the staged program. Its containers keep running.
    pub async fn replace_program(&self) -> Result<(), CliError> {
        self.run("replace_program PROGRAM").await.map(drop)
    }

    /// Undoes [`Self::replace_program`], even if that has failed half-way.
    pub async fn restore_program(&self) -> Result<(), CliError> {
        self.run("restore_program PROGRAM").await.map(drop)
    }

    /// Returns the version of the program that an unfinished upgrade has replaced.
    pub async fn previous_version(&self) -> Result<Option<String>, CliError> {
        let mut values = self.run("describe_previous PROGRAM").await?;
        Ok(values.remove("version"))
    }

    pub async fn remove_staged_program(&self) -> Result<(), CliError> {
        self.run("rm -f PROGRAM.new").await.map(drop)
    }

    pub async fn remove_previous_program(&self) -> Result<(), CliError> {
        self.run("rm -f PROGRAM.previous").await.map(drop)
    }

    /// Keeps other clients from taking the lock, for as long as the returned ssh process lives.
    pub async fn lock_for_upgrade(&self) -> Result<Child, CliError> {
        let script = format!(
            "umask 077; exec 9>{UPGRADE_LOCK}; command -v flock || exit; flock -n 9 || {{ echo busy; exit; }}; echo locked; exec cat"
        );
        let mut ssh = self.shell.spawn(&format!("sh -c {}", quote(&script)))?;
        if let Some(output) = ssh.stdout.take() {
            let mut lines = BufReader::new(output).lines();
            while let Some(line) = lines.next_line().await? {
                match line.as_str() {
                    "locked" => return Ok(ssh),
                    "busy" => {
                        let address = self.address();
                        return Err(CliError::new("another upgrade is running").hint(format!(
                            "Wait for it. If its client has lost the connection, delete {UPGRADE_LOCK} on {address}."
                        )));
                    }
                    _ => {}
                }
            }
        }
        let finished = self.shell.finish(ssh).await;
        finished.map_err(|error| self.blame(error))?;
        Err(self.blame(CliError::new(format!("cannot lock {UPGRADE_LOCK}"))))
    }

    /// Returns the process of the node, if it runs the installed program.
    pub async fn node_pid(&self) -> Result<Option<u32>, CliError> {
        let values = self.run("describe_host PROGRAM").await?;
        Ok(match Process::read(&values) {
            Process::Service(pid) | Process::Detached(pid) => Some(pid),
            Process::Stopped | Process::Other => None,
        })
    }

    async fn upload(&self, program: &[u8]) -> Result<String, CliError> {
        let path = format!("{}.new", self.facts.login.program_path());
        let copied = self.shell.upload(&path, program).await;
        copied.map_err(|error| error.context(format!("cannot write {path}")))?;
        let check = format!("check_program PROGRAM.new {}", program.len());
        let mut values = self.run(&check).await.map_err(|error| {
            let hint = "If the program is at fault, name a release with --from.";
            error
                .context("the program cannot run a node there")
                .hint(hint)
        })?;
        let version = values.remove("version").filter(|text| !text.is_empty());
        version.ok_or_else(|| CliError::new("the program does not report its version"))
    }

    /// Runs a command in which `PROGRAM` stands for the path of the host's program.
    async fn run(&self, command: &str) -> Result<Values, CliError> {
        let program = quote(self.facts.login.program_path());
        self.shell.run(&command.replace("PROGRAM", &program)).await
    }
}
