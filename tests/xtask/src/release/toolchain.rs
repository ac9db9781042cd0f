//! The cross-compilers that `cli/release/tools.sh` installs, and how each target is built with them.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use super::target::{GLIBC, Target};
use crate::{outside_of_cargo, run};

pub(super) struct Toolchain {
    tools: PathBuf,
    target_directory: PathBuf,
    profile: String,
    /// `PATH`, starting with the tools.
    path: OsString,
}

impl Toolchain {
    pub(super) fn install(
        tools: &Path,
        target_directory: PathBuf,
        profile: String,
    ) -> anyhow::Result<Self> {
        let tools = std::path::absolute(tools)?;
        run(Command::new("cli/release/tools.sh").arg(&tools))?;
        let inherited = std::env::var_os("PATH").context("PATH is not set")?;
        let own = [tools.join("rust/bin"), tools.join("venv/bin")];
        let path = std::env::join_paths(own.into_iter().chain(std::env::split_paths(&inherited)))?;
        Ok(Self {
            tools,
            target_directory,
            profile,
            path,
        })
    }

    /// Returns a command that finds this toolchain instead of the user's.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = outside_of_cargo(program);
        command.env("PATH", &self.path);
        command.env("CARGO", self.tools.join("rust/bin/cargo"));
        command.env_remove("RUSTC").env_remove("LD_LIBRARY_PATH");
        command
    }

    /// Builds the binary for a target, and returns its path.
    pub(super) fn build(&self, target: Target) -> anyhow::Result<PathBuf> {
        let triple = target.triple();
        let (binary, zig_target) = if target.is_linux() {
            ("wharfie", format!("{triple}.{GLIBC}"))
        } else {
            ("wharfie-cli", triple.to_owned())
        };
        let mut command = self.command("cargo-zigbuild");
        command
            .args(["rustc", "--locked", "--package", "wharfie", "--bin", binary])
            .args(["--profile", &self.profile, "--target", &zig_target])
            .env("CARGO_TARGET_DIR", &self.target_directory)
            .env(
                "CARGO_ENCODED_RUSTFLAGS",
                self.remapped_paths()?.join("\x1f"),
            )
            // For `-Zbuild-std`. Build scripts watch the variable, so it is the same for all targets.
            .env("RUSTC_BOOTSTRAP", "1");
        command.args(match target {
            Target::LinuxAmd64 => &["--"][..],
            Target::LinuxArm64 => &["-Zbuild-std=std,panic_unwind", "--"],
            Target::DarwinArm64 => &["--", "-L", "framework=cli/release/frameworks"],
        });
        run(command.args(["-C", "strip=symbols"]))?;
        Ok(self
            .target_directory
            .join(triple)
            .join(&self.profile)
            .join(binary))
    }

    /// Returns the flags that keep this machine's directories out of panic messages.
    fn remapped_paths(&self) -> anyhow::Result<[String; 3]> {
        let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let cargo_home = cargo_home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
        let remapped = [
            (
                cargo_home.context("neither CARGO_HOME nor HOME is set")?,
                "cargo",
            ),
            (self.tools.join("rust"), "rust"),
            (self.target_directory.clone(), "target"),
        ];
        Ok(remapped.map(|(path, name)| format!("--remap-path-prefix={}={name}", path.display())))
    }
}
