//! Finds the files of this host's node, and reads its settings.
//!
//! | | the system's node | a user's rootless node |
//! |---|---|---|
//! | settings | `/etc/wharfie/agent.yaml` | `$XDG_CONFIG_HOME/wharfie/agent.yaml` |
//! | data root | `/var/lib/wharfie` | `$XDG_DATA_HOME/wharfie` |
//! | exec root | `/run/wharfie` | `$XDG_RUNTIME_DIR/wharfie`, or `run` in the data root |
//!
//! Source: XDG Base Directory Specification.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use nix::unistd::{Uid, User, geteuid};
use wharfie_compose::settings::{NodeSettings, read};
use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;
use wharfie_syntax::diagnostic::render_all;
use wharfie_sys::host_network::NAMESPACE_VARIABLE;

use crate::error::CliError;
use crate::systemd;

/// The name of the API's socket in the exec root.
pub const SOCKET: &str = "wharfie.sock";

/// The default locations of a node's files.
#[derive(Clone, Debug)]
pub struct NodePaths {
    pub settings: PathBuf,
    pub data_root: PathBuf,
    pub exec_root: PathBuf,
    pub is_rootless: bool,
}

impl NodePaths {
    pub fn system() -> Self {
        Self {
            settings: "/etc/wharfie/agent.yaml".into(),
            data_root: "/var/lib/wharfie".into(),
            exec_root: "/run/wharfie".into(),
            is_rootless: false,
        }
    }

    fn of_user(user: u32) -> Self {
        let variable =
            |name| Some(PathBuf::from(std::env::var_os(name)?)).filter(|path| path.is_absolute());
        let of_account = || Some(User::from_uid(Uid::from_raw(user)).ok()??.dir);
        let home = variable("HOME").or_else(of_account).unwrap_or_default();
        let base = |name, default| {
            variable(name)
                .unwrap_or_else(|| home.join(default))
                .join("wharfie")
        };
        let data_root = base("XDG_DATA_HOME", ".local/share");
        // `su` keeps the previous user's variable, and cron sets none.
        let is_own =
            |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.uid() == geteuid().as_raw());
        // The directory is emptied at the last logout. Containers only get a scope, which ends at
        // the same time, if there is a bus.
        let is_usable = |path: &PathBuf| is_own(path) && path.join("bus").exists();
        let mut runtime = variable("XDG_RUNTIME_DIR")
            .into_iter()
            .chain([format!("/run/user/{user}").into()]);
        Self {
            settings: base("XDG_CONFIG_HOME", ".config").join("agent.yaml"),
            exec_root: (runtime.find(is_usable))
                .map_or_else(|| data_root.join("run"), |path| path.join("wharfie")),
            data_root,
            is_rootless: true,
        }
    }

    /// Returns the paths of the node that this process would run. They do not change when it
    /// becomes root in a user namespace.
    pub fn own() -> &'static Self {
        static OWN: LazyLock<NodePaths> =
            LazyLock::new(|| rootless_user().map_or_else(NodePaths::system, NodePaths::of_user));
        &OWN
    }

    /// Returns the paths of the node that commands use. A user who has never run a node uses the
    /// system's node, if it is running or installed as a service.
    pub(crate) fn for_commands() -> Self {
        let (own, system) = (Self::own(), Self::system());
        let has_socket = |paths: &Self| paths.exec_root.join(SOCKET).exists();
        let has_own = own.data_root.exists() || has_socket(own);
        if own.is_rootless && !has_own && (has_socket(&system) || systemd::is_installed()) {
            system
        } else {
            own.clone()
        }
    }

    /// Returns the data root of a node started by a command, which also contains the node's log.
    pub(crate) fn configured_data_root(&self) -> PathBuf {
        (peek(&self.settings).data_root).unwrap_or_else(|| self.data_root.clone())
    }
}

/// Returns the host user for whom this process runs, or would run, a rootless node. Returns `None`
/// for root.
fn rootless_user() -> Option<u32> {
    if std::env::var_os(NAMESPACE_VARIABLE).is_none() {
        return Some(geteuid().as_raw()).filter(|user| *user != 0);
    }
    // A node that has re-executed itself is root of its namespace.
    let map = std::fs::read_to_string("/proc/self/uid_map").ok()?;
    map.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Reads the named file, or the default file if it exists. Prints every error in it.
pub fn load(named: Option<&Path>) -> Result<NodeSettings, CliError> {
    let path = named.unwrap_or(&NodePaths::own().settings);
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound && named.is_none() => {
            return Ok(NodeSettings::default());
        }
        Err(error) => {
            let message = format!("cannot read the settings file {}: {error}", path.display());
            return Err(CliError::new(message));
        }
    };
    let style = if output::stderr_is_terminal() {
        Color::Ansi
    } else {
        Color::Plain
    };
    let (settings, warnings) = read(path, &text).map_err(|failure| {
        output::note(failure.render(style));
        CliError::silent(1)
    })?;
    if !warnings.is_empty() {
        output::note(render_all(&warnings, style));
    }
    Ok(settings)
}

/// Reads a file without reporting errors. The node that loads it reports them.
pub fn peek(path: &Path) -> NodeSettings {
    let text = fs::read_to_string(path).unwrap_or_default();
    read(path, &text).map_or_else(|_| NodeSettings::default(), |(settings, _)| settings)
}
