//! `login` and `logout`: manage registry credentials, which are shared with the Docker CLI.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::docker::system::AuthConfig;
use wharfie_client::credentials::DOCKER_HUB;
use wharfie_output as output;
use wharfie_output::terminal::RawMode;

use super::CommandResult;
use crate::deploy;
use crate::docker_config::{self, StoredIn};
use crate::error::CliError;
use crate::project::Context;

/// Authenticate to a registry
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Password
    #[arg(short, long, conflicts_with = "password_stdin")]
    password: Option<String>,
    /// Take the password from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Username
    #[arg(short, long)]
    username: Option<String>,
    /// Registry to log in to [default: Docker Hub]
    server: Option<String>,
}

/// Log out from a registry
#[derive(Debug, clap::Args)]
pub(crate) struct LogoutArgs {
    /// Registry to log out from [default: Docker Hub]
    server: Option<String>,
}

/// Returns a registry's key in `config.json`: its host, without any scheme or path that the user
/// typed.
fn key(server: Option<&str>) -> &str {
    let server = server.unwrap_or_default();
    let host = server.split_once("://").map_or(server, |(_, host)| host);
    match host.split('/').next().unwrap_or_default() {
        "" | "docker.io" | "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB,
        host => host,
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let registry = key(self.server.as_deref());
        if self.password_stdin && self.username.is_none() {
            return Err(CliError::new("--password-stdin needs --username"));
        }
        let username = match self.username {
            Some(username) => username,
            None => ask("Username: ", Echo::On).await?,
        };
        let password = match self.password {
            Some(password) => {
                output::note(
                    "WARNING! A password on the command line is visible to others: use --password-stdin",
                );
                password
            }
            None if self.password_stdin => {
                let mut text = String::new();
                let read = io::stdin().lock().read_to_string(&mut text);
                read.map_err(|error| CliError::new(format!("cannot read the password: {error}")))?;
                text.trim_end_matches(['\r', '\n']).to_owned()
            }
            None => ask("Password: ", Echo::Off).await?,
        };
        if username.is_empty() || password.is_empty() {
            return Err(CliError::new("a username and a password are required"));
        }
        let login = AuthConfig {
            username: username.clone(),
            password: password.clone(),
            server_address: registry.to_owned(),
            identity_token: String::new(),
        };
        context.unless_dry_run(format!("log in to {registry} as {username}"))?;
        let client = context.node().await?;
        client.send(Method::POST, "/auth", &login).await?;
        if let StoredIn::File(path) = docker_config::store(registry, &username, &password)? {
            output::note(format!(
                "WARNING! Your credentials are stored unencrypted in '{}'. A credential helper (`credsStore`) keeps them safe.",
                path.display()
            ));
        }
        output::line("Login Succeeded");
        Ok(ExitCode::SUCCESS)
    }
}

impl LogoutArgs {
    pub(crate) fn run(self, context: &Context) -> CommandResult {
        let registry = key(self.server.as_deref());
        context.unless_dry_run(format!("remove the login credentials for {registry}"))?;
        output::line(format!("Removing login credentials for {registry}"));
        if !docker_config::erase(registry)? {
            output::note(format!("Not logged in to {registry}"));
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Echo {
    On,
    Off,
}

/// Reads a line from the terminal. Ctrl-C restores echo and exits the process.
pub(crate) async fn ask(question: &'static str, echo: Echo) -> Result<String, CliError> {
    if !io::stdin().is_terminal() {
        let error = CliError::new("Cannot perform an interactive login from a non TTY device");
        return Err(error.hint("use --username and --password-stdin"));
    }
    let read = tokio::task::spawn_blocking(move || read_line(question, echo));
    let answer = async {
        let failed =
            |reason: String| CliError::new(format!("cannot read from the terminal: {reason}"));
        let line = read.await.map_err(|error| failed(error.to_string()))?;
        line.map_err(|error| failed(error.to_string()))
    };
    deploy::cancellable(answer).await
}

/// Reads a line from the terminal.
pub(crate) fn read_line(question: &str, echo: Echo) -> io::Result<String> {
    io::stderr().write_all(question.as_bytes())?;
    let mut line = String::new();
    match echo {
        Echo::On => io::stdin().lock().read_line(&mut line)?,
        Echo::Off => {
            let _silent = RawMode::without_echo()?;
            let length = io::stdin().lock().read_line(&mut line)?;
            io::stderr().write_all(b"\n")?;
            length
        }
    };
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_the_host_of_the_registry() {
        assert_eq!(key(None), DOCKER_HUB);
        assert_eq!(key(Some("docker.io")), DOCKER_HUB);
        assert_eq!(key(Some(DOCKER_HUB)), DOCKER_HUB);
        assert_eq!(
            key(Some("https://registry.example:5000/v2/")),
            "registry.example:5000"
        );
        assert_eq!(key(Some("registry.example")), "registry.example");
    }
}
