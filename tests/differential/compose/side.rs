//! Plays a case with one program against one engine, and leaves the engine empty again.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::case::{Files, Invocation, PROJECT, Step};
use super::observe::{Observer, Outcome};
use crate::engine::Engine;
use crate::probe;
use crate::support::docker::SHORT_LIVED;
use crate::support::{Host, Ran, eventually, finish, image};

/// The configuration of `app:1` and `app:2`, as a query of `POST /images/create`.
const IMAGES: [&str; 2] = [
    "changes=ENV+IMAGE%3D1",
    "changes=ENV+IMAGE%3D2+C%3Dimage&changes=USER+app&changes=WORKDIR+/etc&changes=VOLUME+/state\
     &changes=ENTRYPOINT+[%22env%22,%22VIA%3Dimage%22]&changes=LABEL+a%3Dimage+f%3Dimage",
];

pub(super) struct Side<'a> {
    host: &'a Host,
    program: &'a str,
    socket: String,
    engine: Engine,
    directory: PathBuf,
}

impl<'a> Side<'a> {
    pub(super) fn new(host: &'a Host, program: &'a str, socket: String) -> Self {
        let engine = Engine::at(&socket);
        let archive = root_file_system(host);
        for (version, changes) in (1..).zip(IMAGES) {
            let import = format!("POST /images/create?fromSrc=-&repo=app&tag={version}&{changes}");
            engine.send(&import, &archive).unwrap();
        }
        Self {
            host,
            program,
            socket,
            engine,
            directory: host.path(PROJECT),
        }
    }

    /// Returns the outcome of each command.
    pub(super) fn play(&self, case: &[Step]) -> Vec<Outcome> {
        let _cleanup = Cleanup(self);
        fs::create_dir(&self.directory).unwrap();
        self.tag(1);
        let mut observer = Observer::new(self.host, &self.engine);
        let mut outcomes = Vec::new();
        for (position, step) in case.iter().enumerate() {
            match step {
                Step::Edit { .. } => {}
                Step::Tag(version) => self.tag(*version),
                Step::Run(invocation) => {
                    self.write(&Files::after(&case[..position]));
                    let mut ran = self.run(invocation);
                    ran.stdout = (ran.stdout).replace(self.host.path("").to_str().unwrap(), "/");
                    let observe = AssertUnwindSafe(|| observer.observe(invocation, ran));
                    let outcome = catch_unwind(observe);
                    let program = self.program;
                    outcomes.push(outcome.unwrap_or_else(|_| {
                        panic!("cannot observe the effect of `{invocation}` with {program}")
                    }));
                }
            }
        }
        outcomes
    }

    fn tag(&self, version: u64) {
        let request = format!("POST /images/app:{version}/tag?repo=app&tag=latest");
        self.engine.send(&request, b"").unwrap();
    }

    fn write(&self, files: &Files) {
        for (name, text) in files.render() {
            let path = self.directory.join(name);
            // An unchanged file keeps its modification time.
            if !fs::read_to_string(&path).is_ok_and(|old| old == text) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
        }
    }

    fn run(&self, invocation: &Invocation) -> Ran {
        let mut command = self.host.command("env");
        (command.arg("-C").arg(&self.directory).arg(self.program))
            .args(&invocation.global_options)
            .args(&invocation.words)
            .env("DOCKER_HOST", &self.socket)
            .envs(SHORT_LIVED)
            .envs(invocation.environment.iter().copied());
        finish(&mut command, &invocation.to_string())
    }

    /// Returns the requests that remove what a case has left.
    fn removals(&self) -> Vec<String> {
        let list = |path: &str, pointer: &str, key: &str| -> Vec<String> {
            let response = self.engine.get(path).unwrap();
            let items = response.pointer(pointer).and_then(Value::as_array);
            let names = items.into_iter().flatten().map(|item| &item[key]);
            names.map(|it| it.as_str().unwrap().to_owned()).collect()
        };
        let containers = list("/containers/json?all=1", "", "Id").into_iter();
        let volumes = list("/volumes", "/Volumes", "Name").into_iter();
        let networks = list("/networks", "", "Name").into_iter();
        let networks = networks.filter(|name| !["bridge", "host", "none"].contains(&&**name));
        (containers.map(|id| format!("DELETE /containers/{id}?force=1&v=1")))
            .chain(volumes.map(|name| format!("DELETE /volumes/{name}")))
            .chain(networks.map(|name| format!("DELETE /networks/{name}")))
            .collect()
    }
}

/// Empties the engine even if a case panics, so that the next case is not affected.
struct Cleanup<'a>(&'a Side<'a>);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        let side = self.0;
        // A node also keeps the stack itself.
        if side.socket == side.host.socket() {
            let down = format!("-p {PROJECT} down --volumes --remove-orphans --timeout 0");
            side.host.wharfie(&down);
        }
        eventually("the engine is empty", || {
            let removals = side.removals();
            let send = |request: &String| side.engine.send(request, b"").err();
            let errors: String = removals.iter().filter_map(send).collect();
            errors.is_empty().then_some(()).ok_or(errors)
        });
        fs::remove_dir_all(&side.directory).unwrap();
    }
}

/// Returns a tar archive of busybox with the program, a user, and files for volumes to copy.
fn root_file_system(host: &Host) -> Vec<u8> {
    let root = host.path("app");
    let write = |name: &str, text: &str| fs::write(root.join(name), text).unwrap();
    let shell = |line: &str| {
        host.shell(&format!("cd {} && {line}", root.display()))
            .succeeds()
    };
    fs::create_dir(&root).unwrap();
    shell(&format!("tar -xf {}", Path::display(&image("busybox"))));
    write("bin/program", include_str!("program.sh"));
    write("bin/probe", &format!("probe() {{{}}}\n", probe::SCRIPT));
    write(
        "etc/passwd",
        "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n",
    );
    write(
        "etc/group",
        "root:x:0:\nstaff:x:50:\naudio:x:29:app\napp:x:1000:\n",
    );
    shell(
        "chmod 755 bin/program && mkdir -p data state && touch data/image@0 state/image@0 && \
         chown -R 1000:50 data && chmod 775 data && tar -cf ../app.tar .",
    );
    fs::read(host.path("app.tar")).unwrap()
}
