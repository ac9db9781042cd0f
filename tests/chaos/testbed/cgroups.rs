//! A cgroup subtree that one host sees as its whole hierarchy.
//!
//! A container keeps its ID when it moves, so hosts that shared their cgroups would stop each
//! other's containers. The subtree also shows what really runs on a host, without asking wharfie.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::eventually;

pub(super) struct Cgroups {
    name: String,
    /// The mount points of the machine's hierarchies.
    hierarchies: Vec<PathBuf>,
}

impl Cgroups {
    pub(super) fn new(name: String) -> Self {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let hierarchy = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
            [_, path, "cgroup" | "cgroup2", ..] if path.starts_with("/sys/") => Some(path.into()),
            _ => None,
        };
        let hierarchies: Vec<PathBuf> = mounts.lines().filter_map(hierarchy).collect();
        for root in &hierarchies {
            let own = root.join(&name);
            fs::create_dir(&own).unwrap();
            // A new cpuset of cgroup v1 is empty, and accepts no processes.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                if let Ok(value) = fs::read(root.join(file)) {
                    fs::write(own.join(file), value).unwrap();
                }
            }
        }
        Self { name, hierarchies }
    }

    /// Returns the shell command that replaces a host's hierarchies, using an empty directory.
    pub(super) fn mount_command(&self, scratch: &Path) -> String {
        let (name, scratch) = (&self.name, scratch.display());
        let replace = |root: &PathBuf| {
            let root = root.display();
            format!(
                "mount --bind {root}/{name} {scratch} && umount {root} && mount --move {scratch} {root}"
            )
        };
        let commands: Vec<String> = self.hierarchies.iter().map(replace).collect();
        commands.join(" && ")
    }

    /// Returns the ID and the processes of each container that has a cgroup.
    pub(super) fn containers(&self) -> Vec<(String, Vec<u32>)> {
        let has_memory = |root: &&PathBuf| root.join(&self.name).join("memory.stat").exists();
        let root = self.hierarchies.iter().find(has_memory).unwrap();
        let id = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
        let groups = children(&root.join(&self.name).join("wharfie")).into_iter();
        groups.map(|path| (id(&path), processes(&path))).collect()
    }

    /// Thaws paused containers, whose processes cannot die on cgroup v1.
    pub(super) fn thaw(&self) {
        for group in self.groups() {
            let mut options = fs::File::options();
            if let Ok(mut file) = options.write(true).open(group.join("freezer.state")) {
                let _ = std::io::Write::write_all(&mut file, b"THAWED");
            }
        }
    }

    /// Returns the processes of all containers and shims.
    pub(super) fn processes(&self) -> Vec<u32> {
        self.groups().iter().flat_map(|it| processes(it)).collect()
    }

    /// Removes the cgroups that the host created. Their processes must have been killed.
    pub(super) fn clear(&self) {
        eventually("the cgroups are removed", || {
            let remove = |it: &PathBuf| fs::remove_dir(it).map_err(|why| format!("{it:?}: {why}"));
            self.groups().iter().try_for_each(remove)
        });
    }

    /// Returns the cgroups that the host created, children first.
    fn groups(&self) -> Vec<PathBuf> {
        let roots = self.hierarchies.iter();
        roots
            .flat_map(|it| descendants(&it.join(&self.name)))
            .collect()
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        self.clear();
        for root in &self.hierarchies {
            let _ = fs::remove_dir(root.join(&self.name));
        }
    }
}

fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    let groups = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    groups.map(|entry| entry.path()).collect()
}

fn descendants(group: &Path) -> Vec<PathBuf> {
    let with_own = |child: PathBuf| descendants(&child).into_iter().chain([child]);
    children(group).into_iter().flat_map(with_own).collect()
}

fn processes(group: &Path) -> Vec<u32> {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    // A process in another PID namespace appears as 0, which kill(2) takes for the caller's group.
    let pids = text.lines().filter_map(|line| line.parse().ok());
    pids.filter(|pid| *pid != 0).collect()
}
