//! `--ssh`: provides the SSH agent for `RUN --mount=type=ssh`. For key files, OpenSSH's agent runs
//! for the duration of this command.

use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use wharfie_build_input::BuildRequest;

/// Script that adds the keys, prints the socket path, and kills the agent when standard input is
/// closed.
const AGENT_SCRIPT: &str = r#"trap '' INT; ssh-add -q -- "$@" </dev/null && echo "$SSH_AUTH_SOCK" && cat; kill "$SSH_AGENT_PID""#;

/// Adds an SSH source given as `default`, `ID=SOCKET` or `ID=KEY[,KEY]`.
pub fn add_ssh(request: &mut BuildRequest, text: &str) -> Result<(), String> {
    let (id, paths) = text.split_once('=').unwrap_or((text, ""));
    let is_socket = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|file| file.file_type().is_socket())
    };
    let socket = match paths {
        "" => (std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from))
            .filter(is_socket)
            .ok_or_else(|| format!("invalid empty ssh agent socket for {id}: make sure SSH_AUTH_SOCK is set"))?,
        path if is_socket(&path.into()) => path.into(),
        keys => start_agent(keys).map_err(|error| format!("{keys} is not the socket of an SSH agent, and ssh-agent cannot serve it as a key: {error}"))?,
    };
    request.ssh.insert(id.to_owned(), socket);
    Ok(())
}

fn start_agent(keys: &str) -> io::Result<PathBuf> {
    let (output, writer) = io::pipe()?;
    let mut script = Command::new("ssh-agent")
        .args(["sh", "-c", AGENT_SCRIPT, "sh"])
        .args(keys.split(','))
        .stdin(Stdio::piped())
        .stdout(writer)
        .spawn()?;
    let Some(socket) = BufReader::new(output).lines().next() else {
        script.wait()?;
        return Err(io::Error::other("ssh-add rejected it"));
    };
    // The kernel closes the script's input when this process exits, for any reason.
    std::mem::forget(script);
    socket.map(PathBuf::from)
}
