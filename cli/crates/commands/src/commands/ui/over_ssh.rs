//! `ui` in the client without a node. The gateway is part of the node, so it runs on the host.
//!
//! ```text
//! browser ─► 127.0.0.1:PORT ══ ssh -W ══► `wharfie ui` on the host's loopback address ─► node
//! ```

use std::io;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncBufReadExt as _, BufReader, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use wharfie_client::SshAddress;
use wharfie_output as output;

use crate::error::CliError;

/// Serves the host's own node, whatever the account's current context is. sshd sends no signal to
/// a command without a terminal, so the end of its input stops it.
const GATEWAY: &str = "sh -c 'exec 3<&0; (read line <&3; kill $$) >/dev/null 2>&1 & \
                       exec env WHARFIE_CONTEXT=default wharfie ui'";
/// Enough to type a password.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Prints a login link, and serves it until the gateway ends.
pub(super) async fn serve(listener: TcpListener, address: &SshAddress) -> Result<(), CliError> {
    let mut gateway = spawn(address.command(&[]).arg(GATEWAY))?;
    // Waiting for a process would close its input.
    let _input = gateway.stdin.take();
    let printed = timeout(START_TIMEOUT, first_line(&mut gateway)).await;
    let printed = printed.unwrap_or(Ok(None))?;
    let Some((remote, path)) = printed.as_deref().and_then(split_link) else {
        return Err(CliError::new(format!(
            "`wharfie ui` on {address} has printed no link"
        )));
    };
    let tunnel = || address.command(&["-W", &format!("127.0.0.1:{remote}")]);
    if !spawn(&mut tunnel())?.wait().await?.success() {
        return Err(
            CliError::new(format!("cannot forward a port to {address}")).hint(
                "Set `AllowTcpForwarding local` for its sshd, or serve the web UI with the `ui` setting.",
            ),
        );
    }
    output::line(format!("http://{}/{path}", listener.local_addr()?));

    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                connections.push(relay(accepted?.0, spawn(&mut tunnel())?));
            }
            Some(()) = connections.next() => {}
            status = gateway.wait() => {
                let status = status?;
                return Err(CliError::new(format!("`wharfie ui` on {address} has ended with {status}")));
            }
        }
    }
}

fn spawn(ssh: &mut Command) -> Result<Child, CliError> {
    let ssh = ssh.stdin(Stdio::piped()).stdout(Stdio::piped());
    let child = ssh.kill_on_drop(true).spawn();
    child.map_err(|error| CliError::from(error).context("cannot run ssh"))
}

async fn first_line(child: &mut Child) -> io::Result<Option<String>> {
    match &mut child.stdout {
        Some(output) => BufReader::new(output).lines().next_line().await,
        None => Ok(None),
    }
}

/// Returns the port of a link, and what follows its slash.
fn split_link(link: &str) -> Option<(u16, &str)> {
    let (port, path) = link.strip_prefix("http://127.0.0.1:")?.split_once('/')?;
    Some((port.parse().ok()?, path))
}

/// Ends with either direction, because browsers do not close only one. They report errors.
async fn relay(mut browser: TcpStream, mut tunnel: Child) {
    let (Some(input), Some(output)) = (&mut tunnel.stdin, &mut tunnel.stdout) else {
        return;
    };
    let (mut from_browser, mut to_browser) = browser.split();
    tokio::select! {
        _ = copy(&mut from_browser, input) => {}
        _ = copy(output, &mut to_browser) => {}
    }
}
