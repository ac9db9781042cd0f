//! Docker, as `tests/install.sh` provides it: the client, Docker Compose, and a dockerd on a test
//! machine.

use std::borrow::Borrow;
use std::fs;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Host, Ran, eventually, finish, image, root, soak};

/// Settings for Go's runtime that save a third of the CPU time of a short-lived client.
pub(crate) const SHORT_LIVED: [(&str, &str); 2] = [("GOGC", "off"), ("GOMAXPROCS", "1")];

/// Returns Docker's client. `DOCKER_CLI` selects another one.
pub(crate) fn client() -> String {
    let unpacked = root().join("target/docker/usr/bin/docker");
    std::env::var("DOCKER_CLI").unwrap_or_else(|_| unpacked.display().to_string())
}

/// Returns Docker Compose 5.5.1. `DOCKER_COMPOSE` selects another binary.
///
/// If it is not installed, this reports that the test is skipped. A soak must not skip anything, so
/// it fails instead.
pub(crate) fn compose() -> Option<String> {
    let installed = root().join("target/conda/bin/docker-compose");
    let installed = installed.exists().then(|| installed.display().to_string());
    let found = std::env::var("DOCKER_COMPOSE").ok().or(installed);
    if found.is_none() {
        let reason = "Docker Compose is missing. Install micromamba and run tests/install.sh.";
        assert!(!soak::is_soak(), "{reason}");
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("a test");
        soak::report(&format!("skipped {test}: {reason}"));
    }
    found
}

/// Debian's dockerd, with busybox as its only image.
pub(crate) struct Dockerd<H: Borrow<Host> = Host> {
    daemon: Child,
    /// The machine. It runs no node.
    pub(crate) host: H,
}

impl Dockerd {
    /// Starts dockerd on a machine of its own.
    pub(crate) fn start() -> Self {
        Self::on(Host::bare())
    }
}

impl<H: Borrow<Host>> Dockerd<H> {
    /// Starts dockerd on a machine. Registries on a cluster's switch need no TLS.
    pub(crate) fn on(machine: H) -> Self {
        let host: &Host = machine.borrow();
        host.runs_another_engine();
        // dockerd and containerd use fixed paths below /run, whatever their options say.
        host.shell("mount -t tmpfs tmpfs /run").succeeds();
        let key = host.path("key.json");
        let settings = format!(r#"{{"deprecated-key-path": "{}"}}"#, key.display());
        fs::write(host.path("daemon.json"), settings).expect("the settings of dockerd");
        let programs = root().join("target/docker/usr");
        let log = fs::File::create(host.path("dockerd.log")).expect("the log of dockerd");
        let daemon = Command::new("nsenter")
            .args([
                "--net",
                "--mount",
                "--uts",
                &format!("--target={}", host.pid()),
            ])
            .arg(programs.join("sbin/dockerd"))
            .args(["--host", "unix:///run/docker.sock", "--host"])
            .arg(format!("unix://{}", host.path("docker.sock").display()))
            .arg("--insecure-registry=10.77.0.0/24")
            .arg("--config-file")
            .arg(host.path("daemon.json"))
            .arg("--data-root")
            .arg(host.path("docker"))
            .env(
                "PATH",
                format!(
                    "{0}/sbin:{0}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                    programs.display()
                ),
            )
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the log twice"))
            .stderr(log)
            .spawn()
            .expect("nsenter(1) is part of util-linux");
        let log = host.path("dockerd.log");
        let dockerd = Self {
            daemon,
            host: machine,
        };
        eventually("dockerd answers", || {
            match dockerd.docker(&["version"]).code {
                0 => Ok(()),
                _ => Err(fs::read_to_string(&log).unwrap_or_default()),
            }
        });
        let busybox = image("busybox").display().to_string();
        let import = [
            "import",
            "--change",
            r#"CMD ["sh"]"#,
            &busybox,
            "busybox:1.35",
        ];
        dockerd.docker(&import).succeeds();
        dockerd
    }

    /// Returns the address of the Engine API, in the form of `DOCKER_HOST`.
    pub(crate) fn socket(&self) -> String {
        format!(
            "unix://{}",
            self.host.borrow().path("docker.sock").display()
        )
    }

    /// Builds a command that runs a client of this dockerd on its machine.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = self.host.borrow().command(program);
        command
            .env("DOCKER_HOST", self.socket())
            .env("DOCKER_BUILDKIT", "1");
        command
    }

    /// Runs `docker` with exactly these arguments.
    pub(crate) fn docker(&self, args: &[&str]) -> Ran {
        let words = format!("docker {}", args.join(" "));
        finish(self.command(&client()).args(args), &words)
    }
}

impl<H: Borrow<Host>> Drop for Dockerd<H> {
    fn drop(&mut self) {
        let containers = self.docker(&["ps", "--all", "--quiet"]).stdout;
        let mut remove = vec!["rm", "--force"];
        remove.extend(containers.split_whitespace());
        self.docker(&remove);
        // dockerd stops its containerd when it is asked to terminate.
        let _ = kill(
            Pid::from_raw(self.daemon.id().cast_signed()),
            Signal::SIGTERM,
        );
        let _ = self.daemon.wait();
    }
}
