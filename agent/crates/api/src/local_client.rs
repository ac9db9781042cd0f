//! Finds out who is at the other end of the API socket, from the kernel's record of the client's process.
//!
//! The user comes from the kernel. The address of an SSH session comes from the client's environment, so the client could
//! forge it. A process that has exited, or that this node may not inspect, just has the origin `socket`.

use std::fs;
use std::net::IpAddr;

use nix::unistd::{Uid, User};
use scheduler::state::State;
use tokio::net::UnixStream;
use wharfie_model::id::ContainerId;

use crate::caller::Caller;

/// sudo clears the environment, and puts up to two processes between the user's shell and the command.
const MAX_SUDO_ANCESTORS: usize = 4;

/// Returns the administrator who has connected. A locked manager has no `state`.
pub(crate) fn identify(stream: &UnixStream, state: Option<&State>) -> Caller {
    let mut caller = Caller::administrator("unknown", "socket");
    let Ok(peer) = stream.peer_cred() else {
        return caller;
    };
    caller.name = user_name(peer.uid());
    let Some(pid) = peer.pid() else {
        return caller;
    };
    if let Some(container) = state.and_then(|state| container_of(pid, state)) {
        caller.origin = format!("container {container}");
        return caller;
    }
    let mut ancestors = 0;
    if let Some(login) = login_uid(pid).filter(|login| *login != peer.uid()) {
        caller.name = format!("{} as {}", user_name(login), caller.name);
        ancestors = MAX_SUDO_ANCESTORS;
    }
    let mut processes = std::iter::successors(Some(pid), |pid| parent_of(*pid)).take(1 + ancestors);
    if let Some(address) = processes.find_map(|pid| ssh_client(&read(pid, "environ")?)) {
        caller.origin = format!("ssh {address}");
    }
    caller
}

/// Returns whether the client is this process, which means one of its gateways.
pub(crate) fn is_own_process(stream: &UnixStream) -> bool {
    let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
    pid.is_some_and(|pid| u32::try_from(pid) == Ok(std::process::id()))
}

fn user_name(uid: u32) -> String {
    let user = User::from_uid(Uid::from_raw(uid)).ok().flatten();
    user.map_or_else(|| uid.to_string(), |user| user.name)
}

fn read(pid: i32, file: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{pid}/{file}")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// A container's cgroup is named after its ID.
fn container_of(pid: i32, state: &State) -> Option<String> {
    let cgroups = read(pid, "cgroup")?;
    let mut words = cgroups.split(|it: char| !it.is_ascii_hexdigit());
    let task = words.find_map(|word| state.container(&ContainerId::new(word)))?;
    Some(task.name.to_string())
}

/// Returns the user who has logged in, which `su` and `sudo` do not change. See pam_loginuid(8).
fn login_uid(pid: i32) -> Option<u32> {
    let uid: u32 = read(pid, "loginuid")?.trim().parse().ok()?;
    (uid != u32::MAX).then_some(uid)
}

fn parent_of(pid: i32) -> Option<i32> {
    let status = read(pid, "status")?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    parent.trim().parse().ok()
}

/// Source: ssh(1), "Environment".
fn ssh_client(environment: &str) -> Option<IpAddr> {
    let mut variables = environment.split('\0');
    let connection = variables.find_map(|it| it.strip_prefix("SSH_CONNECTION="))?;
    connection.split([' ', '%']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_is_taken_from_the_environment() {
        let client = |text| ssh_client(text).map(|address| address.to_string());
        let session = "A=b\0SSH_CONNECTION=203.0.113.7 50000 203.0.113.1 22\0";
        assert_eq!(client(session).as_deref(), Some("203.0.113.7"));
        assert_eq!(client("SSH_CONNECTION=anything 1"), None);
        assert_eq!(client("A=SSH_CONNECTION=203.0.113.7"), None);
    }
}
