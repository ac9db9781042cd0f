//! Checks that wharfie leaves the machine under it as it found it.
//!
//! Every [`Host`](super::Host) records each [`Part`] when it boots, and compares them when it loses
//! power or is dropped. A difference fails the test, unless
//!
//! - wharfie is documented to make it (`judge::DOCUMENTED`),
//! - the test made it with an administrator's command, such as `host.shell("mount …")`, or
//! - the test declared it with [`Host::may_change`](super::Host::may_change).
//!
//! Mounts are shared, as under systemd, because a mount that leaks from a container would otherwise
//! be invisible. Their peer groups have no members outside of the host. A test that needs
//! `mount --move` runs `mount --make-rprivate /` before it, and `mount --make-rshared /` after it.

#[path = "machine/judge.rs"]
mod judge;
#[path = "machine/observe.rs"]
mod observe;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use parking_lot::Mutex;

use super::PATH;

/// Names the parts that are not checked, such as `modes,sysctls`. It lets a test look past a known
/// fault of an earlier release.
const IGNORE_VARIABLE: &str = "WHARFIE_TESTS_IGNORE";

/// The directory of marker files. Its name starts like the data root's, so that it also catches
/// code that compares paths as text.
pub(crate) const MARKERS: &str = "data-of-others";

/// Another program's firewall rules, as `nft` lists them. They match no packet of any test.
const FOREIGN_TABLE: &str = "inet bystander";
const FOREIGN_RULES: &str = "{
    chain guard {
        type filter hook forward priority filter; policy accept;
        ip saddr 233.252.0.1 drop
    }
}";

/// A part of the machine that is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// The mount table, by mount point.
    Mounts,
    /// Kernel settings, by their path below `/proc/sys`.
    Sysctls,
    /// Another program's firewall rules.
    Firewall,
    /// Files next to the data root that are none of wharfie's business, by path.
    Markers,
    /// Files of the data root that are open to other users, by path.
    Modes,
}

impl Part {
    const ALL: [Self; 5] = [
        Self::Mounts,
        Self::Sysctls,
        Self::Firewall,
        Self::Markers,
        Self::Modes,
    ];

    /// The parts that live in the kernel, and are lost with the power.
    const VOLATILE: [Self; 3] = [Self::Mounts, Self::Sysctls, Self::Firewall];

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The state of one part: a description for each name.
type Facts = BTreeMap<String, String>;

/// What a host is expected to look like.
pub(super) struct Machine {
    directory: PathBuf,
    /// A process in the host's namespaces, or `None` while the host is off.
    pid: Option<u32>,
    expected: Mutex<BTreeMap<Part, Facts>>,
    /// Prefixes of the names that may change.
    declared: Mutex<Vec<(Part, String)>>,
    /// The damage that was found when the host lost power.
    earlier_damage: Vec<String>,
}

impl Machine {
    /// Plants the marker files in a host's directory. The machine is off until [`Self::boot`].
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        // The mount table shows paths without symbolic links.
        let directory = directory.canonicalize()?;
        plant_markers(&directory.join(MARKERS))?;
        let expected = [
            (Part::Markers, observe::tree(&directory.join(MARKERS))?),
            (Part::Modes, Facts::new()),
        ];
        Ok(Self {
            directory,
            pid: None,
            expected: Mutex::new(expected.into()),
            declared: Mutex::default(),
            earlier_damage: Vec::new(),
        })
    }

    /// Creates new namespaces and records their state. Returns the process that holds them open.
    pub(super) fn boot(&mut self) -> io::Result<Child> {
        let table = format!("table {FOREIGN_TABLE} {FOREIGN_RULES}");
        let anchor = spawn_anchor(&table)?;
        self.pid = Some(anchor.id());
        let mounts = self.observe(Part::Mounts)?;
        let temporary = std::env::temp_dir().canonicalize()?;
        // The new namespace has copies of the mounts of other tests, which may move or remove them.
        for point in mounts.keys() {
            let below = Path::new(point).strip_prefix(&temporary).ok();
            if let Some(top) = below.and_then(|path| path.iter().next()) {
                self.declare(Part::Mounts, &temporary.join(top).to_string_lossy());
            }
        }
        let sysctls = self.observe(Part::Sysctls)?;
        self.expected.get_mut().extend([
            (Part::Mounts, mounts),
            (Part::Sysctls, sysctls),
            (Part::Firewall, observe::rules(&table)),
        ]);
        Ok(anchor)
    }

    /// Checks the parts that are about to be lost. [`Self::damage`] reports the result.
    pub(super) fn power_off(&mut self) {
        let damage = self.damage_to(&Part::VOLATILE);
        self.earlier_damage.extend(damage);
        self.pid = None;
    }

    pub(super) fn declare(&self, part: Part, prefix: &str) {
        self.declared.lock().push((part, prefix.to_owned()));
    }

    /// Runs a test's own command line. If it uses an administrator's tool, whatever changes
    /// meanwhile in that tool's part is expected from then on.
    pub(super) fn attribute_to_test<T>(&self, line: &str, run: impl FnOnce() -> T) -> T {
        let observe = |part| Some((part, self.observe(part).ok()?));
        let parts = judge::administered_by(line).into_iter();
        let before: Vec<(Part, Facts)> = parts.filter_map(observe).collect();
        let result = run();
        for (part, before) in before {
            // If the part cannot be read, the final check says so.
            if let Ok(after) = self.observe(part) {
                let mut expected = self.expected.lock();
                judge::adopt(part, expected.entry(part).or_default(), &before, &after);
            }
        }
        result
    }

    /// Returns one line for each difference that nothing accounts for. Never panics.
    pub(super) fn damage(&self) -> Vec<String> {
        [self.earlier_damage.clone(), self.damage_to(&Part::ALL)].concat()
    }

    fn damage_to(&self, parts: &[Part]) -> Vec<String> {
        let ignored = std::env::var(IGNORE_VARIABLE).unwrap_or_default();
        let mut damage = Vec::new();
        for &part in parts {
            let is_lost = self.pid.is_none() && Part::VOLATILE.contains(&part);
            if is_lost || ignored.split(',').any(|name| name == part.name()) {
                continue;
            }
            let lines = self.compare(part);
            let lines = lines.unwrap_or_else(|error| vec![format!("cannot be read: {error}")]);
            damage.extend(lines.iter().map(|line| format!("{}: {line}", part.name())));
        }
        damage
    }

    fn compare(&self, part: Part) -> io::Result<Vec<String>> {
        let found = self.observe(part)?;
        let (expected, declared) = (self.expected.lock(), self.declared.lock());
        let is_declared = |name: &str| {
            (declared.iter()).any(|(of, prefix)| *of == part && name.starts_with(prefix))
        };
        let mut changes = judge::changes(&expected[&part], &found);
        changes.retain(|change| !is_declared(change.name) && judge::is_damage(part, change));
        if part == Part::Mounts {
            // The kernel drops a mount when another namespace deletes its mount point, as happens
            // when another host's directory is removed.
            changes.retain(|change| change.after.is_some() || self.inside(change.name).exists());
        }
        Ok(changes.iter().map(ToString::to_string).collect())
    }

    fn observe(&self, part: Part) -> io::Result<Facts> {
        let pid = || self.pid.ok_or_else(|| io::Error::other("the host is off"));
        let [data_root, exec_root] = ["data", "run"].map(|name| self.directory.join(name));
        match part {
            Part::Mounts => observe::mounts(pid()?, &[&data_root, &exec_root]),
            Part::Sysctls => observe::sysctls(pid()?),
            Part::Firewall => observe::firewall(pid()?),
            Part::Markers => observe::tree(&self.directory.join(MARKERS)),
            Part::Modes => observe::open_files(&self.inside(&data_root.to_string_lossy())),
        }
    }

    /// Returns a path that leads to what the host sees at an absolute path.
    fn inside(&self, path: &str) -> PathBuf {
        match self.pid {
            Some(pid) => format!("/proc/{pid}/root{path}").into(),
            None => path.into(),
        }
    }
}

/// Returns the message of a test that has damaged its host.
pub(super) fn describe(damage: &[String]) -> String {
    format!(
        "the machine has changed:\n  {}\nIf the test does this on purpose, declare it with \
         `Host::may_change`. To look past a known fault of an earlier release, name the parts in \
         {IGNORE_VARIABLE}, such as `modes,mounts`.",
        damage.join("\n  ")
    )
}

/// Spawns a process that holds new namespaces open, with a table in their firewall.
fn spawn_anchor(table: &str) -> io::Result<Child> {
    // Making the mounts private first separates them from the real machine's mounts. The real machine may have wharfie or
    // Docker installed, whose settings, data and plugins must not reach a test.
    let script = r#"for directory in /etc/cdi /etc/docker /etc/wharfie /run/docker /run/wharfie /var/lib/wharfie; do
            [ ! -d $directory ] || mount -t tmpfs -o mode=755 none $directory || exit
        done
        mount --make-rshared / && ip link set lo up && nft "$1" && echo up && exec sleep infinity"#;
    let mut anchor = Command::new("unshare")
        .args(["--net", "--mount", "--uts", "--propagation", "private"])
        .args(["sh", "-c", script, "sh", table])
        .env("PATH", PATH)
        .stdout(Stdio::piped())
        .spawn()?;
    let stdout = anchor.stdout.as_mut().expect("it is piped");
    stdout.read_exact(&mut [0; 3])?;
    Ok(anchor)
}

fn plant_markers(top: &Path) -> io::Result<()> {
    fs::create_dir_all(top.join("directory/empty"))?;
    for (name, mode, owner) in [("file", 0o644, 0), ("directory/private", 0o600, 7)] {
        let path = top.join(name);
        fs::write(&path, name)?;
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
        chown(&path, Some(owner), Some(owner))?;
    }
    symlink("directory/private", top.join("link"))
}
