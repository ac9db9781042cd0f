//! Options for capabilities, namespaces and other isolation mechanisms.

use std::path::Path;

use serde_json::Value;
use wharfie_api_types::docker::config::CreateBody;
use wharfie_model::notation::option::SecurityOption;

use super::ClientEnv;
use super::process::non_empty;
use super::text::to_map;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Isolation")]
pub(super) struct IsolationOptions {
    /// Add Linux capabilities; may be repeated
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities; may be repeated
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Give extended privileges to this container
    #[arg(long)]
    privileged: bool,
    /// Security Options (no-new-privileges, seccomp=FILE, apparmor=PROFILE, …); may be repeated
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// Sysctl options; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl: Vec<String>,
    /// Add a rule to the cgroup allowed devices list; may be repeated
    #[arg(long, value_name = "RULE")]
    device_cgroup_rule: Vec<String>,
    /// IPC mode to use (private, shareable, host, container:NAME)
    #[arg(long, value_name = "MODE")]
    ipc: Option<String>,
    /// PID namespace to use (host, container:NAME)
    #[arg(long, value_name = "MODE")]
    pid: Option<String>,
    /// UTS namespace to use (host)
    #[arg(long, value_name = "MODE")]
    uts: Option<String>,
    /// Cgroup namespace to use (host, private)
    #[arg(long, value_name = "MODE")]
    cgroupns: Option<String>,
    /// User namespace to use (host)
    #[arg(long, value_name = "MODE")]
    userns: Option<String>,
    /// Runtime to use for this container; only the built-in runtime is available
    #[arg(long, value_name = "NAME", hide = true)]
    runtime: Option<String>,
}

impl IsolationOptions {
    pub(super) fn apply(&self, body: &mut CreateBody, env: &ClientEnv<'_>) -> Result<(), String> {
        let host = &mut body.host_config;
        host.cap_add = non_empty(self.cap_add.clone());
        host.cap_drop = non_empty(self.cap_drop.clone());
        host.privileged = self.privileged;
        let mut security = Vec::new();
        for option in &self.security_opt {
            if option == "systempaths=unconfined" {
                host.masked_paths = Some(Vec::new());
                host.readonly_paths = Some(Vec::new());
            } else {
                security.push(security_option(option, env)?);
            }
        }
        host.security_opt = non_empty(security);
        host.sysctls = to_map(&self.sysctl);
        host.device_cgroup_rules = non_empty(self.device_cgroup_rule.clone());
        host.ipc_mode = self.ipc.clone().unwrap_or_default();
        host.pid_mode = self.pid.clone().unwrap_or_default();
        host.uts_mode = self.uts.clone().unwrap_or_default();
        host.cgroupns_mode = self.cgroupns.clone().unwrap_or_default();
        host.userns_mode = self.userns.clone().unwrap_or_default();
        host.runtime = self.runtime.clone().unwrap_or_default();
        Ok(())
    }
}

/// Replaces the file name of a seccomp profile with its contents, since the node cannot read this
/// user's files.
fn security_option(option: &str, env: &ClientEnv<'_>) -> Result<String, String> {
    let Ok(SecurityOption::SeccompProfile(file)) = SecurityOption::parse(option) else {
        return Ok(option.to_owned());
    };
    let text = (env.read)(Path::new(file))
        .map_err(|error| format!("opening seccomp profile ({file}) failed: {error}"))?;
    let profile: Value = serde_json::from_str(&text)
        .map_err(|error| format!("the seccomp profile {file} is not valid JSON: {error}"))?;
    Ok(format!("seccomp={profile}"))
}
