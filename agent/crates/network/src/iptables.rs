//! Accepts our bridges' traffic in iptables, on hosts where ufw, Docker or the administrator uses
//! it.
//!
//! ```text
//! FORWARD ──► WHARFIE ──► in or out through one of our bridges: accept
//!    └──────► their rules, and their policy, which is often "drop"
//! ```
//!
//! A packet that our nftables rules accept can still be dropped by iptables. Our rules have already
//! decided what may pass, so this chain accepts all traffic on our bridges, as Docker does for its
//! own. The chain exists only where iptables is in use. It is recreated after a flush, and deleted
//! with the last network.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::socket::{MsgFlags, recv, send};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;
use wharfie_sys::nfnetlink::{attribute, open, request, split_message};

use super::address::Family;

const IPTABLES_TIMEOUT: Duration = Duration::from_secs(20);

/// `NFT_MSG_GETCHAIN`, and the type of its reply.
const GET_CHAIN: u16 = 10 << 8 | 4;
const NEW_CHAIN: u16 = 10 << 8 | 3;

/// One of the kernel interfaces that iptables writes to: the legacy tables, or nftables.
#[derive(Clone, Copy, Debug)]
struct Backend {
    /// The programs that write to it; the first one that exists is used.
    programs: [&'static str; 2],
    family: i32,
    /// The file that lists the legacy tables in use; `None` for nftables.
    names: Option<&'static str>,
}

const BACKENDS: [Backend; 4] = [
    Backend {
        programs: ["iptables-nft", "iptables"],
        family: libc::NFPROTO_IPV4,
        names: None,
    },
    Backend {
        programs: ["iptables-legacy", "iptables"],
        family: libc::NFPROTO_IPV4,
        names: Some("/proc/thread-self/net/ip_tables_names"),
    },
    Backend {
        programs: ["ip6tables-nft", "ip6tables"],
        family: libc::NFPROTO_IPV6,
        names: None,
    },
    Backend {
        programs: ["ip6tables-legacy", "ip6tables"],
        family: libc::NFPROTO_IPV6,
        names: Some("/proc/thread-self/net/ip6_tables_names"),
    },
];

/// Accepts traffic on exactly these bridges. Errors are only logged.
pub(super) async fn accept_bridges(chain: &str, bridges: &BTreeSet<String>) {
    for backend in BACKENDS {
        if !backend.is_in_use() {
            continue;
        }
        if let Err(error) = backend.accept_bridges(chain, bridges).await {
            let program = backend.programs[0];
            tracing::warn!(
                program,
                error,
                "cannot add iptables rules for containers; the host's firewall may block their traffic"
            );
        }
    }
}

/// Returns whether legacy iptables is in use. The kernel sends no change notifications for it.
pub(super) fn is_legacy_in_use() -> bool {
    BACKENDS
        .iter()
        .any(|backend| backend.names.is_some() && backend.is_in_use())
}

/// Returns the legacy rules of each family that has some, which `nft` does not list. Errors are only logged.
pub(super) async fn legacy_rules() -> Vec<(Family, String)> {
    let [_, ipv4, _, ipv6] = BACKENDS;
    let mut listings = Vec::new();
    for (family, backend) in [(Family::V4, ipv4), (Family::V6, ipv6)] {
        if !backend.is_in_use() {
            continue;
        }
        match backend.run(&["-w", "-S"], "").await {
            Ok(rules) => listings.push((family, rules)),
            Err(error) => tracing::warn!(error, "cannot check the rules of legacy iptables"),
        }
    }
    listings
}

impl Backend {
    /// Returns whether a `FORWARD` chain exists.
    fn is_in_use(self) -> bool {
        match self.names {
            Some(path) => {
                let names = std::fs::read_to_string(path).unwrap_or_default();
                names.lines().any(|name| name == "filter")
            }
            None => has_chain(self.family as u8),
        }
    }

    async fn accept_bridges(self, chain: &str, bridges: &BTreeSet<String>) -> Result<(), String> {
        let rules = self.run(&["-w", "-S"], "").await?;
        let Some(text) = restore_input(&rules, chain, bridges) else {
            return Ok(());
        };
        self.run(&["-w", "--noflush"], &text).await.map(drop)
    }

    /// Runs `iptables` with these arguments, or `iptables-restore` when there is text to load.
    async fn run(self, arguments: &[&str], text: &str) -> Result<String, String> {
        let ending = match text {
            "" => "",
            _ => "-restore",
        };
        let program = self
            .programs
            .iter()
            .find_map(|name| find_program(&format!("{name}{ending}")));
        let program =
            program.ok_or_else(|| format!("there is no `{}{ending}`", self.programs[1]))?;
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| error.to_string())?;
        let finish = async {
            if let Some(mut stdin) = child.stdin.take() {
                // If the program rejects the input, it closes the pipe early. Its message is more
                // informative than the broken pipe error.
                let _ = stdin.write_all(text.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let output = match timeout(IPTABLES_TIMEOUT, finish).await {
            Ok(output) => output.map_err(|error| error.to_string())?,
            Err(_) => return Err("it did not finish in time".to_owned()),
        };
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let message = String::from_utf8_lossy(&output.stderr);
        Err(message
            .lines()
            .next()
            .unwrap_or("no reason given")
            .to_owned())
    }
}

/// Searches the system directories, which the `PATH` of a service may lack.
fn find_program(name: &str) -> Option<PathBuf> {
    let directories = ["/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin"];
    let mut paths = directories
        .iter()
        .map(|directory| PathBuf::from(directory).join(name));
    paths.find(|path| path.is_file())
}

/// Asks the kernel whether the `filter` table has a `FORWARD` chain. Running `nft` would take
/// milliseconds.
fn has_chain(family: u8) -> bool {
    let ask = || {
        let mut attributes = Vec::new();
        attribute(&mut attributes, 1, b"filter\0");
        attribute(&mut attributes, 3, b"FORWARD\0");
        let socket = open()?;
        let query = request(GET_CHAIN, 0, family, 0, &attributes);
        send(socket.as_raw_fd(), &query, MsgFlags::empty())?;
        let mut answer = vec![0; 4096];
        let length = recv(socket.as_raw_fd(), &mut answer, MsgFlags::empty())?;
        answer.truncate(length);
        std::io::Result::Ok(answer)
    };
    let answer = ask().unwrap_or_default();
    split_message(&answer).is_some_and(|(kind, _, _)| kind == NEW_CHAIN)
}

/// Returns the `iptables-restore` input that changes the current rules (as printed by
/// `iptables -S`) to accept the bridges, or `None` if nothing needs to change. Pure.
fn restore_input(rules: &str, chain: &str, bridges: &BTreeSet<String>) -> Option<String> {
    let wanted: Vec<String> = bridges
        .iter()
        .flat_map(|bridge| {
            ["-i", "-o"].map(|option| format!("-A {chain} {option} {bridge} -j ACCEPT"))
        })
        .collect();
    let own = format!("-A {chain} ");
    let current: Vec<&str> = rules
        .lines()
        .filter(|rule| rule.starts_with(&own))
        .collect();
    let jump = format!("-A FORWARD -j {chain}");
    let jumps = rules.lines().filter(|rule| *rule == jump).count();
    let exists = rules.lines().any(|rule| rule == format!("-N {chain}"));
    if current == wanted && jumps == usize::from(!wanted.is_empty()) && exists != wanted.is_empty()
    {
        return None;
    }
    let mut text = String::from("*filter\n");
    if exists || !wanted.is_empty() {
        // Creates the chain, or flushes it.
        let _ = writeln!(text, ":{chain} - [0:0]");
    }
    for _ in 0..jumps {
        let _ = writeln!(text, "-D FORWARD -j {chain}");
    }
    match wanted.as_slice() {
        [] => {
            let _ = writeln!(text, "-X {chain}");
        }
        wanted => {
            let _ = writeln!(text, "{}\n-I FORWARD -j {chain}", wanted.join("\n"));
        }
    }
    text.push_str("COMMIT\n");
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_created_once_recreated_and_removed() {
        let check = |rules: &str, bridges: &[&str], expected: &str| {
            let bridges = bridges.iter().map(|bridge| (*bridge).to_owned()).collect();
            let text = restore_input(rules, "W", &bridges).unwrap_or_default();
            assert_eq!(text.lines().collect::<Vec<_>>().join("; "), expected);
        };
        let rules = "-A W -i wh-1 -j ACCEPT\n-A W -o wh-1 -j ACCEPT";
        let whole = format!("-P FORWARD DROP\n-N W\n-A FORWARD -j W\n{rules}\n");
        let make = "-A W -i wh-1 -j ACCEPT; -A W -o wh-1 -j ACCEPT; -I FORWARD -j W; COMMIT";
        check(
            "-P FORWARD DROP\n",
            &["wh-1"],
            &format!("*filter; :W - [0:0]; {make}"),
        );
        check(&whole, &["wh-1"], "");
        let without_jump = whole.replace("-A FORWARD -j W\n", "");
        check(
            &without_jump,
            &["wh-1"],
            &format!("*filter; :W - [0:0]; {make}"),
        );
        let again = format!("*filter; :W - [0:0]; -D FORWARD -j W; {make}");
        check(&whole.replace("-i wh-1", "-i wh-0"), &["wh-1"], &again);
        check(
            &whole,
            &[],
            "*filter; :W - [0:0]; -D FORWARD -j W; -X W; COMMIT",
        );
        check("-P FORWARD DROP\n", &[], "");
    }
}
