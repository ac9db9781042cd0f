//! A separate host for each test: a directory, containers from a layer with busybox, and a check
//! that nothing is left at the end.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_runtime::log::Stream;
use wharfie_runtime::oci::Spec;
use wharfie_runtime::{
    Bundle, Containers, ExecRequest, ExitEvent, LogFiles, LogOptions, Phase, Stdin,
};

/// Timeout for all waits. They usually take far less, but the machine may be loaded.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Host {
    pub(crate) directory: tempfile::TempDir,
    pub(crate) containers: Arc<Containers>,
    pub(crate) exit_rx: mpsc::Receiver<ExitEvent>,
}

impl Host {
    pub(crate) async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        create_busybox_layer(&directory.path().join("layer"));
        let (containers, exit_rx) = open(directory.path()).await;
        Self {
            directory,
            containers,
            exit_rx,
        }
    }

    /// Replaces the driver, as if the agent had been killed and started again.
    pub(crate) async fn restart_agent(&mut self) {
        (self.containers, self.exit_rx) = open(self.directory.path()).await;
    }

    pub(crate) fn layer(&self) -> PathBuf {
        self.directory.path().join("layer")
    }

    pub(crate) fn config(&self, script: &str) -> Config {
        Config::new(script, self.layer())
    }

    pub(crate) async fn create(&self, config: Config) -> Running<'_> {
        let id = new_id();
        let task = TaskId::new(format!("task-{}", id.short()));
        self.containers.prepare(&id, config.bundle()).await.unwrap();
        self.containers.create(&id, &task).await.unwrap();
        Running { host: self, id }
    }

    pub(crate) async fn start(&self, config: Config) -> Running<'_> {
        let running = self.create(config).await;
        self.containers.start(&running.id).await.unwrap();
        running
    }

    /// Returns a handle to a container that was started earlier.
    pub(crate) fn running(&self, id: &ContainerId) -> Running<'_> {
        Running {
            host: self,
            id: id.clone(),
        }
    }

    /// Returns the host pid of a running container's first process.
    pub(crate) async fn pid(&self, id: &ContainerId) -> u32 {
        match self.containers.observe(id).await.unwrap().unwrap().phase {
            Phase::Running { pid, .. } => pid,
            other => panic!("the container does not run: {other:?}"),
        }
    }

    /// Runs a container until it exits, and returns its exit and the output of both streams.
    pub(crate) async fn run(&mut self, config: Config) -> (Exit, String) {
        let id = {
            let running = self.create(config).await;
            // The exit status carries the error as well.
            let _ = self.containers.start(&running.id).await;
            running.id
        };
        let exit = self.exit_of(&id).await;
        let log = fs::read_to_string(self.containers.log_path(&id)).unwrap_or_default();
        let text = log
            .lines()
            .filter_map(|line| Some(line.splitn(4, ' ').nth(3)?.to_owned() + "\n"))
            .collect();
        self.containers.remove(&id).await.unwrap();
        (exit, text)
    }

    pub(crate) async fn exit_of(&mut self, id: &ContainerId) -> Exit {
        loop {
            let event = tokio::time::timeout(TIMEOUT, self.exit_rx.recv())
                .await
                .expect("the container should exit")
                .unwrap();
            if event.container == *id {
                return event.exit;
            }
        }
    }

    /// Waits until a container has logged all of `expected`, and returns its log.
    pub(crate) async fn logged(&self, id: &ContainerId, expected: &[&str]) -> String {
        let log = self.containers.log_path(id);
        eventually("the log is complete", || {
            let text = fs::read_to_string(&log).unwrap_or_default();
            match expected.iter().find(|words| !text.contains(**words)) {
                None => Ok(text),
                Some(missing) => Err(format!("{missing:?} is missing in\n{text}")),
            }
        })
        .await
    }

    /// Removes all containers, and checks that no mount and no cgroup is left.
    pub(crate) async fn leave_nothing(self) {
        let containers = self.containers.list().await.unwrap();
        for container in &containers {
            self.containers.remove(&container.id).await.unwrap();
        }
        assert!(self.containers.list().await.unwrap().is_empty());
        let root = self.directory.path().display().to_string();
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(&root), "mounts are left: {mounts}");
        for container in &containers {
            let left = find_named(Path::new("/sys/fs/cgroup"), container.id.as_str(), 4);
            assert_eq!(left, Vec::<PathBuf>::new(), "cgroups are left");
        }
    }
}

async fn open(directory: &Path) -> (Arc<Containers>, mpsc::Receiver<ExitEvent>) {
    let program = Path::new(env!("CARGO_BIN_EXE_wharfie"));
    Containers::open_with(
        &directory.join("containers"),
        &directory.join("run"),
        program,
    )
    .await
    .unwrap()
}

pub(crate) struct Running<'a> {
    pub(crate) host: &'a Host,
    pub(crate) id: ContainerId,
}

impl Running<'_> {
    /// Runs a shell script in the container, and returns its exit code and output.
    pub(crate) async fn exec(&self, script: &str) -> (i32, String) {
        self.exec_with(ExecRequest {
            args: vec!["/bin/sh".into(), "-c".into(), script.into()],
            ..ExecRequest::default()
        })
        .await
    }

    pub(crate) async fn exec_with(&self, request: ExecRequest) -> (i32, String) {
        let mut session = self.host.containers.exec(&self.id, request).await.unwrap();
        drop(session.stdin.take());
        let finished = async {
            let mut text = Vec::new();
            for mut stream in [session.stdout.take(), session.stderr.take()]
                .into_iter()
                .flatten()
            {
                stream.read_to_end(&mut text).await.unwrap();
            }
            let code = session.control.wait().await.unwrap();
            (code, String::from_utf8_lossy(&text).into_owned())
        };
        tokio::time::timeout(TIMEOUT, finished)
            .await
            .expect("the exec should exit")
    }
}

/// Repeats a check until it succeeds; panics after [`TIMEOUT`].
pub(crate) async fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(value) => return value,
            Err(state) if Instant::now() > deadline => {
                panic!("{what}: not within {TIMEOUT:?}\n{state}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// Builds a bundle. By default it is confined like a container with Docker's defaults.
pub(crate) struct Config {
    pub(crate) spec: Value,
    pub(crate) layers: Vec<PathBuf>,
    pub(crate) init: bool,
    pub(crate) stdin: Stdin,
}

impl Config {
    fn new(script: &str, layer: PathBuf) -> Self {
        let capabilities = [
            "CAP_CHOWN",
            "CAP_KILL",
            "CAP_MKNOD",
            "CAP_SETUID",
            "CAP_SETGID",
        ];
        let seccomp = wharfie_runtime::seccomp::for_container(
            &wharfie_model::container::SeccompProfile::Default,
            wharfie_runtime::capability::CapabilitySet::container_default(),
        )
        .unwrap();
        let spec = json!({
            "ociVersion": "1.2.0",
            "root": { "path": "rootfs" },
            "hostname": "box",
            "process": {
                "args": ["/bin/sh", "-c", script],
                "env": ["PATH=/bin", "HOME=/root"],
                "cwd": "/",
                "user": { "uid": 0, "gid": 0 },
                "noNewPrivileges": true,
                "capabilities": { "bounding": capabilities, "effective": capabilities, "permitted": capabilities },
            },
            "mounts": [
                mount("/proc", "proc", "proc", &["nosuid", "noexec", "nodev"]),
                mount("/dev", "tmpfs", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
                mount("/dev/pts", "devpts", "devpts", &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"]),
                mount("/sys", "sysfs", "sysfs", &["nosuid", "noexec", "nodev", "ro"]),
                mount("/sys/fs/cgroup", "cgroup", "cgroup", &["nosuid", "noexec", "nodev", "ro"]),
                mount("/dev/shm", "tmpfs", "shm", &["nosuid", "noexec", "nodev", "mode=1777", "size=1m"]),
            ],
            "linux": {
                "namespaces": [
                    { "type": "mount" }, { "type": "pid" }, { "type": "ipc" },
                    { "type": "uts" }, { "type": "network" }, { "type": "cgroup" },
                ],
                "resources": {
                    "devices": [
                        { "allow": false, "access": "rwm" },
                        { "allow": true, "type": "c", "major": 1, "minor": 3, "access": "rwm" },
                        { "allow": true, "type": "c", "major": 1, "minor": 5, "access": "rwm" },
                        { "allow": true, "type": "c", "major": 1, "minor": 9, "access": "rwm" },
                        { "allow": true, "type": "c", "major": 5, "minor": 0, "access": "rwm" },
                        { "allow": true, "type": "c", "major": 5, "minor": 2, "access": "rwm" },
                        { "allow": true, "type": "c", "major": 136, "access": "rwm" },
                        { "allow": true, "type": "c", "access": "m" },
                        { "allow": true, "type": "b", "access": "m" },
                    ],
                    "pids": { "limit": 64 },
                },
                "maskedPaths": ["/proc/kcore", "/proc/acpi", "/proc/timer_list", "/sys/firmware"],
                "readonlyPaths": ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"],
                "seccomp": serde_json::to_value(seccomp).unwrap(),
            },
        });
        Self {
            spec,
            layers: vec![layer],
            init: false,
            stdin: Stdin::Closed,
        }
    }

    /// Sets a value by JSON pointer, e.g. `/process/terminal`.
    pub(crate) fn set(mut self, pointer: &str, value: Value) -> Self {
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        self.spec.pointer_mut(parent).unwrap()[key] = value;
        self
    }

    pub(crate) fn mount(mut self, mount: Value) -> Self {
        self.spec["mounts"].as_array_mut().unwrap().push(mount);
        self
    }

    pub(crate) fn layer(mut self, layer: PathBuf) -> Self {
        self.layers.insert(0, layer);
        self
    }

    pub(crate) fn stdin(mut self, stdin: Stdin) -> Self {
        self.stdin = stdin;
        self
    }

    pub(crate) fn init(mut self) -> Self {
        self.init = true;
        self
    }

    pub(crate) fn bundle(self) -> Bundle {
        let spec: Spec = serde_json::from_value(self.spec).unwrap();
        Bundle {
            spec,
            image: None,
            layers: self.layers,
            mounted_layers: Vec::new(),
            warnings: Vec::new(),
            stop_signal: 15,
            init: self.init,
            log: LogOptions {
                forwarding: None,
                files: Some(LogFiles {
                    max_size: 1 << 20,
                    max_files: 2,
                }),
            },
            stdin: self.stdin,
        }
    }
}

pub(crate) fn mount(target: &str, kind: &str, source: &str, options: &[&str]) -> Value {
    json!({ "destination": target, "type": kind, "source": source, "options": options })
}

/// Reads the output of an attached container until it exits.
pub(crate) async fn read_all(output: &mut wharfie_runtime::AttachOutput) -> String {
    let mut text = Vec::new();
    while let Some((stream, bytes)) = tokio::time::timeout(TIMEOUT, output.next())
        .await
        .unwrap()
        .unwrap()
    {
        if stream == Stream::Stderr {
            text.extend_from_slice(b"err:");
        }
        text.extend(bytes);
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Returns a random id, because all tests on the machine share its cgroups, and a killed test may
/// have left some behind.
pub(crate) fn new_id() -> ContainerId {
    let number = || RandomState::new().hash_one("a container");
    ContainerId::new(
        (0..4)
            .map(|_| format!("{:016x}", number()))
            .collect::<String>(),
    )
}

/// Creates a layer with busybox and symlinks for its commands.
fn create_busybox_layer(layer: &Path) {
    fs::create_dir_all(layer.join("bin")).unwrap();
    fs::create_dir_all(layer.join("etc")).unwrap();
    fs::create_dir_all(layer.join("tmp")).unwrap();
    fs::create_dir_all(layer.join("root")).unwrap();
    fs::copy("/bin/busybox", layer.join("bin/busybox")).unwrap();
    for name in [
        "sh", "cat", "echo", "ls", "sleep", "true", "id", "mknod", "dd", "grep", "tty", "stty",
        "env", "kill", "hostname", "readlink", "touch", "mount", "ps", "pwd", "seq", "head",
        "mkdir", "stat", "wc", "tail", "ulimit", "unshare", "tr", "awk", "yes", "chmod", "chown",
        "find", "sort", "rm",
    ] {
        symlink("busybox", layer.join("bin").join(name)).unwrap();
    }
    fs::write(
        layer.join("etc/passwd"),
        "root:x:0:0::/root:/bin/sh\nann:x:1000:1000::/home/ann:/bin/sh\n",
    )
    .unwrap();
    fs::write(
        layer.join("etc/group"),
        "root:x:0:\nann:x:1000:\nstaff:x:50:ann\n",
    )
    .unwrap();
}

fn find_named(directory: &Path, name: &str, depth: usize) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else {
        return Vec::new();
    };
    let mut paths = Vec::new();
    for entry in entries.flatten() {
        if entry.file_name().to_str() == Some(name) {
            paths.push(entry.path());
        }
        if depth > 0 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            paths.extend(find_named(&entry.path(), name, depth - 1));
        }
    }
    paths
}
