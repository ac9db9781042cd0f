//! The machines that run the builds: two nodes and a dockerd, which share a base image.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;

use super::case::{BASE, Case, Client};
use super::judge::Image;
use crate::engine::Engine;
use crate::support::docker::{self, Dockerd};
use crate::support::{Host, Ran, binary, eventually, finish, image, root, soak};

const TAG: &str = "built:1";

pub(super) struct Lab {
    node: Host,
    /// Only ever loads images, so that it has no layer that it did not unpack itself.
    other: Host,
    dockerd: Dockerd,
    /// The base image's files, and the context in `/t`. Scripts that change the context are confined
    /// to this directory, since they follow generated symlinks.
    jail: PathBuf,
    /// How many builds wharfie has run.
    builds: Cell<u64>,
    /// How many of these failed. Some Dockerfiles are meant to.
    failed_builds: Cell<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cache {
    Used,
    Unused,
}

/// An image, or the output of the build that failed.
pub(super) type Built = Result<Image, String>;

impl Lab {
    pub(super) fn start() -> Self {
        let [node, other] = [(); 2].map(|()| {
            let mut host = Host::bare();
            host.start_agent();
            host
        });
        let lab = Self {
            jail: node.path("jail"),
            node,
            other,
            dockerd: Dockerd::start(),
            builds: Cell::new(0),
            failed_builds: Cell::new(0),
        };
        lab.import_base();
        lab
    }

    /// Empties the context and the caches, and removes the built images. A case then runs exactly as
    /// it would on its own.
    pub(super) fn reset(&self) {
        self.in_context("cd / && rm -rf t && mkdir t");
        for address in [self.node.socket(), self.other.socket()] {
            prune(&Engine::at(&address));
        }
        prune(&Engine::at(&self.dockerd.socket()));
    }

    /// Writes the Dockerfile of a round, and edits the context.
    pub(super) fn prepare(&self, case: &Case, round: usize) {
        let directory = self.node.path("dockerfile");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("Dockerfile"), case.dockerfile(round)).unwrap();
        self.in_context(&case.context_script(round));
    }

    pub(super) fn build(&self, case: &Case, round: usize, cache: Cache) -> Built {
        let mut command = match case.client {
            Client::Wharfie => Command::new(binary()),
            Client::BuildKit | Client::Classic => Command::new(docker::client()),
        };
        let uses_buildkit = u8::from(!matches!(case.client, Client::Classic));
        command.env("DOCKER_BUILDKIT", uses_buildkit.to_string());
        let built = self.build_at(&self.node.socket(), command, case.options(round), cache);
        self.builds.update(|count| count + 1);
        (self.failed_builds).update(|count| count + u64::from(built.is_err()));
        built
    }

    pub(super) fn build_with_dockerd(&self, case: &Case, round: usize) -> Built {
        let mut command = Command::new(docker::client());
        command.env("DOCKER_BUILDKIT", "1");
        let address = self.dockerd.socket();
        self.build_at(&address, command, case.options(round), Cache::Unused)
    }

    pub(super) fn load_on_other_node(&self) -> Built {
        self.transfer(&self.other.socket())
    }

    pub(super) fn load_into_dockerd(&self) -> Built {
        self.transfer(&self.dockerd.socket())
    }

    /// Waits until the node has removed the containers of all steps.
    pub(super) fn leaves_no_sandbox(&self) {
        eventually("no step is left", || {
            let left = fs::read_dir(self.node.path("data/build/containers")).unwrap();
            let mut names = left.map(|entry| entry.unwrap().file_name());
            let step = names.find(|name| name != "init-layer");
            step.map_or(Ok(()), |name| Err(name.display().to_string()))
        });
    }

    /// Saves the node's last image, and loads it into another engine.
    fn transfer(&self, address: &str) -> Built {
        let (from, to) = (Engine::at(&self.node.socket()), Engine::at(address));
        let archive = from.send(&format!("GET /images/{TAG}/get"), b"")?;
        let said = to.send("POST /images/load", &archive)?;
        look(&to).map_err(|error| format!("{}{error}", String::from_utf8_lossy(&said)))
    }

    fn build_at(
        &self,
        address: &str,
        mut client: Command,
        options: Vec<&str>,
        cache: Cache,
    ) -> Built {
        client
            .envs(docker::SHORT_LIVED)
            .env("HOME", self.node.path(""))
            .env("BUILDKIT_PROGRESS", "plain")
            // Without a network, a step starts several times faster.
            .args(["-H", address, "image", "build", "--network=none", "-t", TAG])
            .args(options)
            .args((cache == Cache::Unused).then_some("--no-cache"))
            .arg("--file")
            .args([self.node.path("dockerfile/Dockerfile"), self.jail.join("t")]);
        let Ran { code, stderr, .. } = finish(&mut client, "build");
        if code != 0 {
            let lines: Vec<&str> = stderr.lines().collect();
            return Err(lines[lines.len().saturating_sub(8)..].join("\n"));
        }
        // An image that was built must also run.
        Ok(look(&Engine::at(address)).unwrap())
    }

    fn in_context(&self, script: &str) {
        let mut shell = Command::new("chroot");
        shell.arg(&self.jail).env("PATH", "/usr/sbin:/usr/bin:/bin");
        shell.args(["sh", "-c", &format!("cd /t || exit\n{script}\ntrue")]);
        finish(&mut shell, script).succeeds();
    }

    fn import_base(&self) {
        // `files` is setuid, so that a step of any user can describe all files.
        let script = format!(
            "set -e; mkdir {0}; cd {0}; tar -xf {1}; mkdir t; chmod 777 t
             echo app:x:1000:1001::/home/app:/bin/sh >>etc/passwd
             printf 'app:x:1001:\\nstaff:x:50:app\\n' >>etc/group
             chmod 4755 ../files; mv ../files usr/bin; tar -cf ../base.tar .",
            self.jail.display(),
            image("busybox").display()
        );
        let mut rustc = Command::new("rustc");
        rustc
            .args(["--edition=2024", "-O", "-Cpanic=abort", "-Cstrip=symbols"])
            .args(["-Ctarget-feature=+crt-static", "-o"])
            .arg(self.node.path("files"))
            .arg(root().join("tests/differential/build/files.rs"));
        finish(&mut rustc, "rustc").succeeds();
        self.node.shell(&script).succeeds();
        let archive = self.node.path("base.tar").display().to_string();
        let import = ["image", "import", &archive, BASE];
        self.node.wharfie_with(&import).succeeds();
        self.dockerd.docker(&import).succeeds();
    }
}

/// Reports the number of builds, also after a case has failed.
impl Drop for Lab {
    fn drop(&mut self) {
        let (builds, failed) = (self.builds.get(), self.failed_builds.get());
        soak::report(&format!(
            "build: wharfie ran {builds} builds, and refused {failed} of them"
        ));
    }
}

/// Observes the built image from a container.
fn look(engine: &Engine) -> Result<Image, String> {
    let container = json!({
        "Image": TAG,
        "User": "0",
        "WorkingDir": "/",
        "Entrypoint": ["/bin/sh", "-c", "files describe && [ -e /tmp/seen ] && cat /tmp/seen"],
        "Healthcheck": {"Test": ["NONE"]},
        "NetworkDisabled": true,
        "HostConfig": {"NetworkMode": "none"},
    });
    let output = engine.run("look", &container)?;
    let inspected = engine.get(&format!("/images/{TAG}/json"))?;
    Image::parse(&output, &inspected["Config"]).ok_or(output)
}

fn prune(engine: &Engine) {
    // The image exists only if the last case built one here.
    let _ = engine.send(&format!("DELETE /images/{TAG}"), b"");
    engine.send("POST /images/prune", b"").unwrap();
    engine.send("POST /build/prune?all=1", b"").unwrap();
}
