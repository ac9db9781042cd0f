//! Empty servers that run only sshd, and a laptop that has only wharfie and a key.
//!
//! Each server has its own `/etc`, `/run`, `/var/lib` and `/usr/local/bin`, so wharfie uses its
//! default paths there. None has systemd: `tests/peers/hosts.sh` covers that, and sudo with it.

use std::fs;
use std::path::Path;

use crate::support::cluster::Cluster;
use crate::support::machine::Part;
use crate::support::{Host, Ran, binary};

const SERVER: &str = include_str!("server.sh");
const LAPTOP: &str = include_str!("laptop.sh");

pub(super) struct Servers(Cluster);

impl Servers {
    /// Creates servers at 10.77.0.1, 10.77.0.2, …
    pub(super) fn new(count: usize) -> Self {
        let cluster = Cluster::hosts(count);
        let laptop = cluster.switch();
        prepare(laptop, LAPTOP, Path::new(binary()));
        for index in 0..count {
            let server = cluster.host(index);
            server.may_change(Part::Mounts, "/var/lib/wharfie");
            server.may_change(Part::Mounts, "/run/wharfie");
            prepare(server, SERVER, &laptop.path(""));
        }
        Self(cluster)
    }

    pub(super) fn laptop(&self) -> &Host {
        self.0.switch()
    }

    /// Runs a shell command on the laptop, in the directory of the project `app`.
    pub(super) fn run(&self, line: &str) -> Ran {
        let home = self.laptop().path("");
        fs::create_dir_all(home.join("app")).unwrap();
        let home = home.display();
        self.laptop().shell(&format!(
            "unset WHARFIE_HOST; PATH={home}/bin:$PATH; cd {home}/app && {line}"
        ))
    }

    /// Runs a shell command on a server.
    pub(super) fn on(&self, index: usize, line: &str) -> Ran {
        let line = format!("unset WHARFIE_HOST; {line}");
        self.0.host(index).shell(&line)
    }

    /// Describes everything that an installation changes on a server.
    pub(super) fn traces(&self, index: usize) -> String {
        let line = "ls -A /usr/local/bin /var/lib /run; getent group wharfie; nft list tables; \
                    pgrep --ns $$ --nslist mnt -a 'wharfi[e]|^ex[e]$'; true";
        self.on(index, line).stdout
    }

    /// Returns the inode of a server's program, and whether the node is running that file.
    pub(super) fn program(&self, index: usize) -> String {
        let line = "cd /usr/local/bin; ls -i wharfie*; \
                    [ /proc/$(pgrep --ns $$ --nslist mnt -of 'agent --detache[d]')/exe -ef wharfie ]";
        self.on(index, line).succeeds().stdout
    }
}

impl Drop for Servers {
    /// The nodes are not this process's children, and would restart the containers that the cluster
    /// kills.
    fn drop(&mut self) {
        for index in 0..self.0.count() {
            self.on(index, "wharfie agent stop");
        }
    }
}

fn prepare(host: &Host, script: &str, argument: &Path) {
    let script = format!("cd {}\n{script}", host.path("").display());
    host.run("sh", &["-euc", &script, "sh", argument.to_str().unwrap()])
        .succeeds();
}
