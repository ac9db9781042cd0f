//! Finds the database servers of different containers that work in one directory.
//!
//! A check before the start knows only a container's command. This one reads the processes, so it also sees a server
//! that a script or `exec` has started, and a directory from a configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use tracing::warn;
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::database;
use wharfie_sys::proc::mount_table::{self, Location};
use wharfie_sys::tasks;

use crate::LinuxHost;

/// Returns the name of each such container, with the name of the first one in that directory.
pub(super) async fn find(host: &LinuxHost, assignment: &Assignment) -> BTreeMap<String, String> {
    // `volumes_from` also shares the anonymous volumes of an image, which a definition does not show.
    let joins = assignment.tasks.iter().flat_map(|task| &task.joins);
    let lenders = BTreeSet::from_iter(joins.map(|(_, container)| container));
    let may_share = |task: &AssignedTask| {
        lenders.contains(&task.container)
            || !task.joins.is_empty()
            || task.spec.mounts.iter().any(|mount| !mount.read_only)
    };
    let mut containers = BTreeMap::new();
    for task in &assignment.tasks {
        let is_running = host.running().contains_key(&task.container);
        // A container that has just exited has no processes.
        if is_running
            && may_share(task)
            && let Ok(pids) = host.drivers.containers.pids(&task.container).await
        {
            containers.insert(task.name.clone(), pids);
        }
    }
    if containers.len() < 2 {
        return BTreeMap::new();
    }
    let search = tasks::spawn_blocking(move || compare(&containers));
    search.await.unwrap_or_else(|error| {
        warn!(%error, "cannot compare the directories of database servers");
        BTreeMap::new()
    })
}

fn compare(containers: &BTreeMap<String, Vec<u32>>) -> BTreeMap<String, String> {
    let mut first_in = BTreeMap::new();
    let mut found = BTreeMap::new();
    for (name, pids) in containers {
        for directory in data_directories(pids) {
            let first = *first_in.entry(directory).or_insert(name);
            if first != name {
                found.insert(name.clone(), first.clone());
            }
        }
    }
    found
}

/// Skips the processes that exit meanwhile.
fn data_directories(pids: &[u32]) -> Vec<Location> {
    // A server may have hundreds of processes in one directory, and the mount table is slow to read.
    let by_path = BTreeMap::from_iter(pids.iter().filter_map(|pid| {
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
        database::works_in_its_directory(name.trim_end()).then_some(())?;
        Some((fs::read_link(format!("/proc/{pid}/cwd")).ok()?, *pid))
    }));
    let locate = |(path, pid): (PathBuf, u32)| {
        let title = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        // Sentinel is the same program as the Redis server, and keeps no data.
        (!String::from_utf8_lossy(&title).contains("[sentinel]")).then_some(())?;
        let table = mount_table::parse(&fs::read(format!("/proc/{pid}/mountinfo")).ok()?);
        mount_table::locate_writable(table, &path)
    };
    by_path.into_iter().filter_map(locate).collect()
}
