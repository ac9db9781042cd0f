//! Empty servers that run only sshd, and a laptop that has only wharfie and a key.
//!
//! Each server has its own `/etc`, `/run`, `/var/lib` and `/usr/local/bin`, so wharfie uses its
//! default paths there. None has systemd: `tests/peers/hosts.sh` covers that, and sudo with it.

use std::fs;
use std::path::Path;

use crate::support::cluster::Cluster;
use crate::support::machine::Part;
use crate::support::{Host, Ran, binary};

/// Runs in a server's directory. `$1` is the laptop's directory.
const SERVER: &str = r#"
mkdir etc etc-work lib bin home
mount -t overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc-work" etc /etc
mount -t tmpfs -o mode=755 run /run
mount --bind bin /usr/local/bin
mount --bind lib /var/lib
mount --make-private /var/lib
mount --make-shared /var/lib
[ ! -e /usr/bin/docker ] || mount --bind /dev/null /usr/bin/docker
rm -rf /etc/wharfie
# The test's cleanup looks for containers here.
ln -s "$PWD/lib/wharfie" data
sed -i "/^root:/s|:/root:.*|:$PWD/home:/bin/sh|" /etc/passwd
sed -i '/^root:/s/:[^:]*:/:*:/' /etc/shadow
echo 'ann:*:61000:61000::/:/bin/sh' >>/etc/passwd
mkdir /run/sshd
cp "$1/key.pub" /etc/ssh/keys
ssh-keygen -q -t ed25519 -N '' -f host-key
/usr/sbin/sshd -f /dev/null -h "$PWD/host-key" -E "$PWD/sshd.log" \
    -o AuthorizedKeysFile=/etc/ssh/keys -o StrictModes=no -o PidFile=none
"#;

/// Runs in the laptop's directory. `$1` is the program under test.
const LAPTOP: &str = r#"
mkdir bin .ssh
# Every server gets a copy, and debug information is a third of it.
strip -o bin/wharfie "$1"
ssh-keygen -q -t ed25519 -N '' -f key
cat >ssh_config <<CONFIG
Host third
    HostName 10.77.0.3
    User root
Host *
    IdentityFile $PWD/key
    UserKnownHostsFile $PWD/known_hosts
    StrictHostKeyChecking accept-new
    BatchMode yes
    LogLevel ERROR
CONFIG
mount --bind ssh_config /etc/ssh/ssh_config
"#;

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
