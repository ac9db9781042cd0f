//! Which users of a host can read or change the node's files. Every file is tried by its full path, because a user can
//! learn names without listing a directory.

use std::fs;

use super::site::{AS_GROUP_MEMBER, AS_INGRESS, AS_LOCAL_USER, MANAGER, Site, WORKER};
use super::table::{Outcome, Table, row};

/// The nodes, a directory on each of them, and the test of find(1) that one of its files has to pass.
type Probe = (&'static [usize], &'static str, &'static str);

const READ: &str = "-readable";
const WRITE: &str = "-writable";

#[rustfmt::skip]
pub(super) fn table() -> Table<&'static str, Probe> {
    Table {
        subject: "Action",
        actors: vec![
            ("Local user", AS_LOCAL_USER),
            ("Ingress user", AS_INGRESS),
            ("Member of `group`", AS_GROUP_MEMBER),
            ("Root", ""),
        ],
        rows: vec![
            row("Read anything in the data root", "no no no yes", (&[WORKER], "data", READ)),
            row("Change anything in the data root", "no no no yes", (&[WORKER], "data", WRITE)),
            row("Read the access log, if the data root contains a socket", "no yes no yes",
                (&[MANAGER], "data/ingress", READ)),
            row("Read anything else in such a data root", "no no no yes",
                (&[MANAGER], "data", "! -path '*/data/ingress*' -readable")),
            row("Change anything else in such a data root", "no no no yes",
                (&[MANAGER], "data", "! -path '*/data/ingress*' -writable")),
            row("Read anything in the exec root", "no no no yes", (&[MANAGER, WORKER], "run", READ)),
            row("Change anything in the exec root", "no no no yes", (&[MANAGER, WORKER], "run", WRITE)),
            row("Read a scheduled backup", "no no no yes", (&[MANAGER], "backups", "-type f -readable")),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    table().check(|prefix, (nodes, directory, test)| {
        let mut found = Vec::new();
        for host in nodes.iter().map(|node| site.cluster.host(*node)) {
            let (directory, list) = (host.path(directory), host.path("files"));
            // Sockets have their own table, and the mode of a link means nothing.
            let all = format!("find {} ! -type s ! -type l -print0", directory.display());
            fs::write(&list, host.shell(&all).stdout).unwrap();
            let list = list.display();
            let passing = format!("{prefix} find -files0-from {list} -maxdepth 0 {test}");
            found.extend(host.shell(&passing).stdout.lines().map(str::to_owned));
        }
        found.truncate(20);
        Outcome::of(!found.is_empty(), found.join(" "))
    })
}
