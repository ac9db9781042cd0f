//! `cargo xtask release`: builds the files of a release for all platforms, on one Linux machine.
//!
//! ```text
//! target ─ cargo-zigbuild ─► binary ─┬─► archive, SBOM ─┬─► SHA256SUMS
//!                                    └─► Debian package ┘
//! ```
//!
//! The output directory appears only when it is complete. Nothing is published, signed or tagged.
//!
//! Zig links against glibc 2.28, so packages alone are enough for every platform. A static musl binary would not
//! find users and hosts through NSS. macOS gets only the client.

mod notes;
mod target;
mod toolchain;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::ValueEnum;

use self::target::Target;
use self::toolchain::Toolchain;
use crate::run;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, clap::Args)]
pub(crate) struct Release {
    /// Build only for this platform; may be repeated [default: all]
    #[arg(long = "target", value_name = "PLATFORM")]
    targets: Vec<Target>,
    /// The Cargo profile; `quick` is for trying the release process
    #[arg(long, default_value = "dist", value_parser = ["dist", "release", "quick"])]
    profile: String,
    /// The directory to create, relative to the repository [default: target/wharfie-VERSION]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// Where to install the cross-compilers [default: target/release-tools]
    #[arg(long, value_name = "DIRECTORY")]
    tools: Option<PathBuf>,
    /// Build although the checkout has uncommitted changes
    #[arg(long)]
    allow_dirty: bool,
}

/// The commit that is released.
struct Commit {
    /// The commit's ID, followed by `-dirty` if there are uncommitted changes.
    id: String,
    /// Seconds since the Unix epoch. All files in the archives have this time.
    time: String,
}

impl Release {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let target_directory = std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into());
        let target_directory = std::path::absolute(target_directory)?;
        let output =
            (self.output.clone()).unwrap_or(target_directory.join(format!("wharfie-{VERSION}")));
        let tools = (self.tools.clone()).unwrap_or(target_directory.join("release-tools"));
        let targets = self.targets();

        // A build takes long, so everything that can be checked comes first.
        ensure!(
            !output.try_exists()?,
            "{} exists: delete it, or choose another --output",
            output.display()
        );
        let commit = Commit::current(self.allow_dirty)?;
        let changelog = fs::read_to_string("CHANGELOG.md").context("cannot read CHANGELOG.md")?;
        let notes = notes::write(&changelog, &commit.id, &self.profile, &targets)?;
        if targets.iter().any(|target| target.is_linux()) {
            for program in ["dpkg-deb", "help2man", "readelf"] {
                stdout(Command::new(program).arg("--version"))
                    .context("Debian packages need dpkg, help2man and binutils")?;
            }
        }
        let toolchain = Toolchain::install(&tools, target_directory, self.profile)?;

        let staging = output.with_added_extension("partial");
        if staging.try_exists()? {
            fs::remove_dir_all(&staging)?;
        }
        fs::create_dir_all(&staging)
            .with_context(|| format!("cannot create {}", staging.display()))?;
        for target in targets {
            package(target, &toolchain, &commit, &staging)?;
        }
        fs::write(staging.join("RELEASE_NOTES.md"), notes)?;
        fs::copy("cli/release/install.sh", staging.join("install.sh"))?;
        write_checksums(&staging)?;
        fs::rename(&staging, &output)?;
        eprintln!("The release is in {}.", output.display());
        Ok(())
    }

    fn targets(&self) -> Vec<Target> {
        let is_wanted = |target: &Target| self.targets.is_empty() || self.targets.contains(target);
        Target::value_variants()
            .iter()
            .copied()
            .filter(is_wanted)
            .collect()
    }
}

impl Commit {
    fn current(allow_dirty: bool) -> anyhow::Result<Self> {
        let git = |args: &[&str]| stdout(Command::new("git").args(args));
        let changes = git(&["status", "--porcelain"])?;
        ensure!(
            changes.is_empty() || allow_dirty,
            "the checkout has uncommitted changes: commit them, or add --allow-dirty\n{changes}"
        );
        let suffix = if changes.is_empty() { "" } else { "-dirty" };
        Ok(Self {
            id: git(&["rev-parse", "HEAD"])? + suffix,
            time: git(&["log", "-1", "--format=%ct"])?,
        })
    }
}

/// Builds a target, and writes its files.
fn package(
    target: Target,
    toolchain: &Toolchain,
    commit: &Commit,
    output: &Path,
) -> anyhow::Result<()> {
    let binary = toolchain.build(target)?;
    let libraries = |form: &str, file: PathBuf| {
        let args = ["cli/release/libraries.py", form, target.triple()];
        run(toolchain
            .command("python3")
            .args(args)
            .stdout(File::create(file)?))
    };
    libraries("sbom", output.join(target.file_name("cdx.json")))?;

    let contents = output.join("contents");
    fs::create_dir(&contents)?;
    fs::copy(&binary, contents.join("wharfie"))?;
    fs::copy("LICENSE", contents.join("LICENSE"))?;
    libraries("notices", contents.join("THIRD-PARTY-NOTICES"))?;
    run(Command::new("tar")
        .args([
            "--create",
            "--use-compress-program=gzip -9n",
            "--format=ustar",
        ])
        .args([
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "--mode=u=rwX,go=rX",
        ])
        .arg(format!("--mtime=@{}", commit.time))
        .arg("--file")
        .arg(output.join(target.file_name("tar.gz")))
        .arg("--directory")
        .arg(&contents)
        .args(["wharfie", "LICENSE", "THIRD-PARTY-NOTICES"]))?;
    fs::remove_dir_all(&contents)?;

    if target.is_linux() {
        // The manual pages are made from the help of a program that runs on this machine.
        let native = toolchain.build(Target::LinuxAmd64)?;
        let mut command = toolchain.command("cli/debian/build.sh");
        run(command
            .args([&binary, output, &native])
            .env("SOURCE_DATE_EPOCH", &commit.time))?;
    }
    Ok(())
}

fn write_checksums(directory: &Path) -> anyhow::Result<()> {
    let names = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.file_name()));
    let mut names = names.collect::<Result<Vec<_>, _>>()?;
    names.sort();
    let file = File::create(directory.join("SHA256SUMS"))?;
    run(Command::new("sha256sum")
        .args(names)
        .current_dir(directory)
        .stdout(file))
}

/// Runs a command, and returns its output without the final newline.
fn stdout(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot run `{program}`"))?;
    ensure!(
        output.status.success(),
        "`{program}` failed ({})",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}
