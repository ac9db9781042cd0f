//! Benchmarks image builds against BuildKit and buildah.
//!
//! | workload | measures |
//! |---|---|
//! | an application of 500 files, 5 instructions | a full build; nothing changed; one source file changed |
//! | 1 and 30 × `RUN true` | the cost of a no-op step, from the difference between the two |
//! | 8 stages that sleep for a second | concurrency |
//! | `COPY` of 20,000 files of 1 KiB, and of 1 GB in 4 files | compared with `cp -a` and SHA-256 of the same files |
//! | the same, with new timestamps on all files | the builder has no cached digests for them, and the layer is new |
//!
//! Every builder builds each workload once before it is measured, as on a developer's machine.
//! BuildKit is the one in an installed dockerd, driven by a docker CLI that has it built in (20.10
//! to 22) or by the `buildx` plugin. The results are stored images; wharfie, buildah and BuildKit
//! in dockerd all store layers as they are.

use std::cell::Cell;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::dockerd::{Dockerd, installed, quietly};
use crate::engine::Engines;
use crate::support::{Host, image};
use crate::table::{Contender, Table, time, timed};

const ANEW: &str = "--no-cache";

pub(crate) fn measure(engines: &Engines, table: &mut Table) {
    let builders = Builders::of(engines);
    let contexts = tempfile::tempdir().unwrap();
    let app = application(contexts.path());
    table.measure(
        "build of an application, all anew",
        &builders.contenders(&app, ANEW, &|| {}),
    );
    table.measure(
        "the same, nothing changed",
        &builders.contenders(&app, "", &|| {}),
    );
    let changes = Cell::new(0);
    let change = || {
        fs::write(
            app.join("source/7"),
            changes.replace(changes.get() + 1).to_string(),
        )
        .unwrap()
    };
    table.measure(
        "the same, one source file changed",
        &builders.contenders(&app, "", &change),
    );
    for count in [1, 30] {
        let steps = context(
            contexts.path(),
            &format!("run{count}"),
            &"RUN true\n".repeat(count),
        );
        table.measure(
            &format!("{count} × `RUN true`"),
            &builders.contenders(&steps, ANEW, &|| {}),
        );
    }
    let stages = stages(contexts.path());
    table.measure(
        "8 stages of `sleep 1`",
        &builders.contenders(&stages, ANEW, &|| {}),
    );
}

pub(crate) fn measure_copies(engines: &Engines, table: &mut Table) {
    let builders = Builders::of(engines);
    let contexts = tempfile::tempdir().unwrap();
    for (title, total, each) in [("20,000 files", "20000K", "1K"), ("1 GB", "1G", "256M")] {
        let context = context(contexts.path(), each, "COPY files /files\n");
        shell(
            &context,
            &format!("mkdir files && head -c {total} /dev/urandom | split -a 5 -b {each} - files/"),
        );
        let touch = || shell(&context, "find files -type f -exec touch {} + && sync");
        // Sync first, so that no contender pays for flushing the previous one's files to disk.
        let preparations: [(&str, &dyn Fn()); 2] =
            [("", &nix::unistd::sync), (", all changed", &touch)];
        for (case, prepare) in preparations {
            let mut contenders = builders.contenders(&context, ANEW, prepare);
            contenders.push(("`cp -a`", Box::new(|| copy(&context, "true"))));
            contenders.push(("`cp -a` + `sync`", Box::new(|| copy(&context, "sync -f ."))));
            contenders.push(timed("SHA-256", || {
                shell(&context, "openssl dgst -sha256 files/*")
            }));
            table.measure(&format!("`COPY` of {title}{case}"), &contenders);
        }
    }
    let peaks = engines
        .all
        .iter()
        .map(|engine| (engine.name, peak_megabytes(engine.pid)));
    table.add("most memory of the daemon in these builds", "MB", peaks);
}

struct Builders<'a> {
    engines: &'a Engines,
    has_buildkit: bool,
    buildah: Option<Buildah>,
}

impl<'a> Builders<'a> {
    fn of(engines: &'a Engines) -> Self {
        Self {
            engines,
            has_buildkit: engines.dockerd.as_ref().is_some_and(has_buildkit),
            buildah: engines.with_peers.then(Buildah::find).flatten(),
        }
    }

    /// Returns the contenders. `prepare` runs before each build, and is not timed.
    fn contenders(
        &'a self,
        context: &'a Path,
        options: &'a str,
        prepare: &'a dyn Fn(),
    ) -> Vec<Contender<'a>> {
        let words = move || format!("--quiet --tag built {options} {}", context.display());
        let mut contenders = self.engines.contenders(move |engine| {
            prepare();
            time(|| engine.run(&format!("image build {}", words())))
        });
        if !self.has_buildkit {
            contenders.truncate(1);
        }
        if let Some(buildah) = &self.buildah {
            let build = move || {
                prepare();
                let mut command = buildah.command(&["bud", "--layers"]);
                command.args(words().split_whitespace());
                time(|| quietly(command))
            };
            contenders.push(("buildah", Box::new(build)));
        }
        contenders
    }
}

/// Returns a process's peak memory usage: `VmHWM` in proc_pid_status(5).
fn peak_megabytes(pid: u64) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let (_, rest) = status.split_once("VmHWM:").unwrap();
    rest.split_whitespace()
        .next()
        .unwrap()
        .parse::<f64>()
        .unwrap()
        * 1024.0
        / 1e6
}

/// Returns whether this docker CLI can use BuildKit in dockerd.
fn has_buildkit(dockerd: &Dockerd) -> bool {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("Dockerfile"), "FROM busybox:1.35\n").unwrap();
    dockerd.builds_with_buildkit(folder.path())
}

/// buildah with its own storage root and network.
struct Buildah {
    host: Host,
}

impl Buildah {
    /// Returns `None` if buildah is not installed.
    fn find() -> Option<Self> {
        if !installed("buildah") {
            return None;
        }
        let buildah = Self { host: Host::bare() };
        buildah.host.runs_another_engine();
        let base = buildah.output(&["from", "scratch"]);
        let archive = image("busybox");
        buildah.output(&["add", &base, archive.to_str().unwrap(), "/"]);
        buildah.output(&["config", "--cmd", "sh", &base]);
        buildah.output(&["commit", "--quiet", &base, "busybox:1.35"]);
        buildah.output(&["rm", &base]);
        Some(buildah)
    }

    fn output(&self, args: &[&str]) -> String {
        let output = self.command(args).output().unwrap();
        assert!(output.status.success(), "buildah {args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn command(&self, args: &[&str]) -> Command {
        // The caller's working directory does not exist in the mount namespace, and buildah needs
        // one.
        let mut command = self.host.command("env");
        command
            .args(["--chdir=/", "BUILDAH_RUNTIME=runc", "buildah"])
            .arg("--root")
            .arg(self.host.path("root"))
            .arg("--runroot")
            .arg(self.host.path("runroot"))
            .args(args);
        command
    }
}

/// Creates a directory with a Dockerfile that runs `instructions` on top of busybox.
fn context(contexts: &Path, name: &str, instructions: &str) -> PathBuf {
    let context = contexts.join(name);
    fs::create_dir(&context).unwrap();
    let text = format!("FROM busybox:1.35\n{instructions}");
    fs::write(context.join("Dockerfile"), text).unwrap();
    context
}

fn application(contexts: &Path) -> PathBuf {
    let context = context(
        contexts,
        "app",
        "WORKDIR /app\nRUN echo tools > /tools\nCOPY source source\nRUN cat source/* > all\nRUN wc -c all > size\n",
    );
    fs::create_dir(context.join("source")).unwrap();
    for number in 0..500 {
        let text = format!("line of file {number}\n").repeat(130);
        fs::write(context.join("source").join(number.to_string()), text).unwrap();
    }
    context
}

fn stages(contexts: &Path) -> PathBuf {
    let mut text = String::new();
    for number in 0..8 {
        let _ = writeln!(
            text,
            "FROM busybox:1.35 AS s{number}\nRUN sleep 1 && echo {number} > /o{number}"
        );
    }
    text.push_str("FROM busybox:1.35\n");
    for number in 0..8 {
        let _ = writeln!(text, "COPY --from=s{number} /o{number} /");
    }
    context(contexts, "stages", &text)
}

/// Times a copy. Like the builders' copies, it is kept until the end: ext4 creates files more
/// slowly where others were just deleted.
fn copy(context: &Path, afterwards: &str) -> Duration {
    nix::unistd::sync();
    time(|| {
        shell(
            context,
            &format!("cp -a files \"$(mktemp -d -p ..)\" && {afterwards}"),
        )
    })
}

fn shell(directory: &Path, line: &str) {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(directory);
    quietly(command);
}
