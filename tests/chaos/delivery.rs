//! Deploys generated changes of an image, while the nodes that send and receive it fail.
//!
//! ```text
//! edit ─► build ─► up + fault ─► repair ─► up ─► compare ─► sometimes: rollback ─► compare ─► up
//! ```
//!
//! The build context is the oracle: every container must have exactly its files, however deltas and
//! shared files have produced them. An update without a fault must also lose no request.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::Duration;

use crate::support::cluster::{Cluster, secs};
use crate::support::random::Random;
use crate::support::{Host, binary, eventually, soak};

const MANAGERS: usize = 3;
const HOSTS: usize = 4;
/// The source's link, in kilobits per second. A fault can then strike during a transfer.
const SOURCE_RATE: u32 = 24_000;
/// The server has no health check, and takes a while to listen.
const FILE: &str = "services:
  web:
    image: own.invalid/app:1
    init: true
    restart: always
    command: sh -c 'sleep 2; exec httpd -f -h /app'
    ports: ['8080:80']
    deploy: {mode: global}";
/// Describes the files below the working directory, in the same way on the host and in busybox.
const LIST: &str =
    "find . -type f | sort | while read -r it; do stat -c '%a %Y' $it; md5sum $it; done";
/// Shell commands that change the file `$f`, using the number of bytes `$n`.
const EDITS: [&str; 8] = [
    "head -c 3 /dev/urandom | dd of=$f bs=1 seek=$n conv=notrunc",
    "head -c $n /dev/urandom >>$f",
    "head -c $n /dev/urandom | cat - $f >.new && mv .new $f",
    "truncate -s $n $f",
    "mv $f file$n",
    "cp $f file$n",
    "chmod 600 $f",
    "touch -d @$n $f",
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    PowerOff,
    Isolate,
    /// Removes what might be the base of a delta.
    Prune,
}

struct Lab {
    cluster: Cluster,
    context: PathBuf,
}

#[test]
fn images_arrive_unchanged() {
    soak::run("delivery", 1..2, |seed| {
        let (mut lab, mut random) = (Lab::new(), Random::new(seed));
        for _ in 0..if soak::is_soak() { 8 } else { 1 } {
            lab.round(&mut random);
        }
        lab.source().wharfie("-p app down").succeeds();
        Ok(())
    });
}

impl Lab {
    fn new() -> Self {
        let cluster = Cluster::of(MANAGERS, HOSTS - MANAGERS);
        let context = cluster.switch().path("context");
        fs::create_dir_all(context.join("app")).unwrap();
        let dockerfile = "FROM busybox:1.35\nCOPY app /app\n";
        fs::write(context.join("Dockerfile"), dockerfile).unwrap();
        let lab = Self { cluster, context };
        lab.in_context("for it in 1 2 3 4 5; do head -c ${it}00001 /dev/urandom >file$it; done");
        lab.in_context("head -c 5MB /dev/urandom >file6");
        lab.build(0);
        lab.deploy();
        // Only an update waits until a server without a health check listens.
        for host in 0..HOSTS {
            let url = format!("http://{}:8080/version", lab.cluster.address(host));
            eventually("it listens", || lab.cluster.switch().get(&url));
        }
        lab
    }

    fn round(&mut self, random: &mut Random) {
        let before = self.in_context(LIST);
        for _ in 0..random.between(1, 3) {
            let files = self.in_context("ls file*");
            let file = *random.pick(&Vec::from_iter(files.lines()));
            let (bytes, edit) = (random.between(7, 4_000_000), random.pick(&EDITS));
            eprintln!("edit: f={file} n={bytes}; {edit}");
            self.in_context(&format!("f={file} n={bytes}; {edit}"));
        }
        self.build(random.number());
        if random.happens(750) {
            self.update_with_fault(random);
        } else {
            self.update_with_requests();
        }
        self.deploy();
        self.compare(&self.in_context(LIST));
        if random.happens(400) {
            // By then, the previous version has given up its files.
            sleep(secs(12));
            self.source().wharfie("-p app rollback").succeeds();
            self.compare(&before);
            self.deploy();
        }
    }

    fn update_with_fault(&mut self, random: &mut Random) {
        let faults = [Fault::Kill, Fault::PowerOff, Fault::Isolate, Fault::Prune];
        let (fault, host) = (*random.pick(&faults), random.index(HOSTS));
        self.cluster.slow_down(0, SOURCE_RATE);
        let mut up = self.start_update();
        sleep(Duration::from_millis(random.between(100, 2500)));
        eprintln!("fault: {fault:?} of node{host}");
        match fault {
            Fault::Kill => self.cluster.kill(host),
            Fault::PowerOff => self.cluster.power_off(host),
            Fault::Isolate => self.cluster.isolate(host),
            // On the source, this could remove the new image before it is deployed.
            Fault::Prune => drop(self.cluster.host(host.max(1)).wharfie("image prune -af")),
        }
        sleep(secs(random.between(1, 8)));
        match fault {
            Fault::Kill => self.cluster.start(host),
            Fault::PowerOff => self.cluster.power_on(host),
            Fault::Isolate => self.cluster.heal(),
            Fault::Prune => {}
        }
        // A power failure has replaced the source's link.
        self.cluster.slow_down(0, SOURCE_RATE);
        self.cluster.speed_up(0);
        self.cluster.wait_until_ready();
        // The update may fail. Its successor may not.
        up.wait().unwrap();
    }

    fn update_with_requests(&self) {
        let mut up = self.start_update();
        let mut lost = Vec::new();
        for host in (0..HOSTS).cycle() {
            if up.try_wait().unwrap().is_some() {
                break;
            }
            let url = format!("http://{}:8080/version", self.cluster.address(host));
            lost.extend(self.cluster.switch().get(&url).err());
        }
        assert!(up.wait().unwrap().success(), "the update has failed");
        assert_eq!(lost, [""; 0], "requests were lost");
    }

    /// Checks the files of each container, the digests of its image, and that no transfer has left anything.
    fn compare(&self, expected: &str) {
        for host in (0..HOSTS).map(|index| self.cluster.host(index)) {
            eventually("no transfer has left a file", || {
                let left = fs::read_dir(host.path("data/images/tmp")).unwrap();
                let left = Vec::from_iter(left.flatten().map(|it| it.path()));
                left.is_empty().then_some(()).ok_or(format!("{left:?}"))
            });
        }
        let containers = eventually("each node runs one container", || {
            let ran = (self.source()).wharfie("-p app ps --format {{.ID}},{{.Node}}");
            match ran.stdout.lines().count() {
                HOSTS => Ok(ran.stdout),
                _ => Err(ran.to_string()),
            }
        });
        for (id, node) in containers.lines().filter_map(|it| it.split_once(",node")) {
            let list = ["container", "exec", "-w", "/app", id, "sh", "-c", LIST];
            let files = self.source().wharfie_with(&list).succeeds().stdout;
            assert_eq!(files, expected, "the files on node{node}");
            let image = self.source().inspect(id)["Image"].clone();
            let archive = self.context.with_file_name("saved.tar");
            let save = format!(
                "image save -o {} {}",
                archive.display(),
                image.as_str().unwrap()
            );
            self.cluster
                .host(node.parse().unwrap())
                .wharfie(&save)
                .succeeds();
            // `load` verifies each layer's digest.
            (self
                .source()
                .wharfie(&format!("image load -i {}", archive.display())))
            .succeeds();
        }
    }

    fn build(&self, version: u64) {
        fs::write(self.context.join("app/version"), version.to_string()).unwrap();
        let line = format!(
            "image build -q -t own.invalid/app:1 {}",
            self.context.display()
        );
        self.source().wharfie(&line).succeeds();
    }

    fn deploy(&self) {
        self.source()
            .compose("app", FILE, "up -d --wait")
            .succeeds();
    }

    fn start_update(&self) -> Child {
        let mut up = self.source().command(binary());
        up.arg("-f").arg(self.source().project("app", FILE));
        up.args(["up", "-d"]).stdout(Stdio::null());
        up.spawn().unwrap()
    }

    fn in_context(&self, line: &str) -> String {
        let line = format!("cd {}/app && {{ {line}; }}", self.context.display());
        self.cluster.switch().shell(&line).succeeds().stdout
    }

    fn source(&self) -> &Host {
        self.cluster.host(0)
    }
}
