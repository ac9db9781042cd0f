//! Docker's `config.json`: reads the client's settings, and stores credentials there or in a credential helper.
//!
//! Source: docs.docker.com, "docker login", "Credential stores"; docker/docker-credential-helpers,
//! "Development".

pub mod settings;

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::{Map, Value};
use wharfie_model::sorted_json;
use wharfie_output as output;

pub(crate) use self::settings::ClientSettings;
use crate::error::CliError;

/// Where the credentials were stored.
pub enum StoredIn {
    /// Readable by the user and by root.
    File(PathBuf),
    Helper,
}

fn path() -> Result<PathBuf, CliError> {
    let folder = match std::env::var_os("DOCKER_CONFIG") {
        Some(folder) => PathBuf::from(folder),
        None => std::env::var_os("HOME")
            .map(|home| PathBuf::from(home).join(".docker"))
            .ok_or_else(|| {
                CliError::new("cannot store the login: neither DOCKER_CONFIG nor HOME is set")
            })?,
    };
    let path = folder.join("config.json");
    // The path may be a symlink to a file elsewhere.
    Ok(fs::canonicalize(&path).unwrap_or(path))
}

/// Reads the client's settings. Like Docker, it warns about a file that it cannot use, and continues without it.
pub fn settings() -> &'static ClientSettings {
    static SETTINGS: OnceLock<ClientSettings> = OnceLock::new();
    SETTINGS.get_or_init(|| {
        // A user without a home directory has no such file.
        let Ok(path) = path() else {
            return ClientSettings::default();
        };
        let parsed = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ClientSettings::default()),
            Ok(text) if text.trim_ascii().is_empty() => Ok(ClientSettings::default()),
            text => text.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        parsed.unwrap_or_else(|error| {
            let path = path.display();
            output::note(format!(
                "warning: the settings in {path} are ignored: {error}"
            ));
            ClientSettings::default()
        })
    })
}

fn read(path: &Path) -> Result<Map<String, Value>, CliError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Map::new()),
        Err(error) => Err(failed("read", path, &error)),
        Ok(text) => serde_json::from_slice(&text)
            .map_err(|error| CliError::new(format!("{} is damaged: {error}", path.display()))),
    }
}

fn failed(action: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::new(format!("cannot {action} {}: {error}", path.display()))
}

/// Replaces the file atomically, because other programs may read it at any time.
fn write(path: &Path, config: &Map<String, Value>) -> Result<(), CliError> {
    let new = path.with_extension(format!("json.{}", std::process::id()));
    let replace = || {
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        let options = fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new);
        let mut file = options?;
        let mut text = serde_json::to_string_pretty(config)?.replace("  ", "\t");
        text.push('\n');
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    replace().map_err(|error| {
        let _ = fs::remove_file(&new);
        failed("write", path, &error)
    })
}

/// Returns the credential helper for a registry, if there is one.
fn helper(config: &Map<String, Value>, registry: &str) -> Option<String> {
    let own = config
        .get("credHelpers")
        .and_then(|helpers| helpers.get(registry));
    let name = own.or_else(|| config.get("credsStore"))?.as_str()?;
    (!name.is_empty()).then(|| name.to_owned())
}

fn run_helper(name: &str, action: &str, input: &str) -> Result<(), CliError> {
    let program = format!("docker-credential-{name}");
    let run = || {
        let mut child = Command::new(&program)
            .arg(action)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        child.wait_with_output()
    };
    let output = run().map_err(|error| CliError::new(format!("cannot run {program}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let reason = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Err(CliError::new(format!(
        "{program} {action} has failed: {reason}"
    )))
}

/// The input of a credential helper's `store` action.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HelperLogin<'a> {
    #[serde(rename = "ServerURL")]
    server_url: &'a str,
    username: &'a str,
    secret: &'a str,
}

/// An entry of `auths` in `config.json`.
#[derive(Serialize)]
struct StoredLogin {
    auth: String,
}

/// Stores credentials. `registry` is the key in `config.json`.
pub fn store(registry: &str, username: &str, password: &str) -> Result<StoredIn, CliError> {
    let path = path()?;
    let mut config = read(&path)?;
    if let Some(helper) = helper(&config, registry) {
        let login = HelperLogin {
            server_url: registry,
            username,
            secret: password,
        };
        run_helper(&helper, "store", &sorted_json::to_value(&login).to_string())?;
        return Ok(StoredIn::Helper);
    }
    let auth = STANDARD.encode(format!("{username}:{password}"));
    let login = sorted_json::to_value(&StoredLogin { auth });
    let logins = config.entry("auths").or_insert_with(|| Map::new().into());
    match logins.as_object_mut() {
        Some(logins) => logins.insert(registry.to_owned(), login),
        None => {
            return Err(CliError::new(format!(
                "{} is corrupt: `auths` is not an object",
                path.display()
            )));
        }
    };
    write(&path, &config)?;
    Ok(StoredIn::File(path))
}

/// Removes a registry's credentials, and returns whether there were any.
pub fn erase(registry: &str) -> Result<bool, CliError> {
    let path = path()?;
    let mut config = read(&path)?;
    if let Some(helper) = helper(&config, registry) {
        run_helper(&helper, "erase", registry)?;
    }
    let logins = config.get_mut("auths").and_then(Value::as_object_mut);
    let had_login = logins.is_some_and(|logins| logins.remove(registry).is_some());
    if had_login {
        write(&path, &config)?;
    }
    Ok(had_login)
}
