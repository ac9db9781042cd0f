//! Resolves the settings of `x-wharfie` that let data survive its host: `shared`, a volume's `backup`
//! and `snapshot`, and `on_node_loss`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use wharfie_model::backup::{BackupPolicy, Retention};
use wharfie_model::content_template::is_template;
use wharfie_model::fencing::NodeLossPolicy;
use wharfie_model::volume::VolumeSpec;
use wharfie_syntax::value;

use super::{Resolver, deploy, text};
use crate::document::Node;
use crate::lint::Allowances;
use crate::schema::extension::{BACKUP, RETENTION, declared};

impl Resolver<'_> {
    pub(super) fn on_node_loss(&mut self, service: &Node) -> Option<NodeLossPolicy> {
        let node = setting(service, "on_node_loss")?;
        let (title, help) = match node.as_str() {
            _ if deploy::mode(service).is_on_each_node() => (
                "`on_node_loss` does not apply to global services",
                "remove it: their containers never move to another node",
            ),
            Some("wait") => return Some(NodeLossPolicy::Wait),
            Some("replace") => return Some(NodeLossPolicy::Replace),
            Some("restore") => return Some(NodeLossPolicy::Restore),
            _ => (
                "`on_node_loss` must be `wait`, `replace` or `restore`",
                "use `replace` with shared volumes, and `restore` with volumes that have backups",
            ),
        };
        self.problems.error(node.span, title).set_help(help);
        None
    }

    /// Returns the targets of the bind mounts that are marked as shared.
    pub(super) fn shared_binds(&mut self, service: &Node) -> Vec<String> {
        let mut targets = Vec::new();
        for mount in mounts(service) {
            let Some(node) = setting(mount, "shared") else {
                continue;
            };
            if mount.get_str("type") != Some("bind") {
                let title = "`shared` applies only to bind mounts here";
                let help = "for a named volume, set it in the top-level `volumes`";
                self.problems.error(node.span, title).set_help(help);
            } else if self.shared(node) {
                targets.extend(text(mount, "target"));
            }
        }
        targets
    }

    /// Returns the `backup` of each bind mount, by its source.
    pub(super) fn bind_backups(&mut self, service: &Node) -> BTreeMap<String, BackupPolicy> {
        let mut policies = BTreeMap::new();
        for mount in mounts(service) {
            let Some(node) = setting(mount, "backup") else {
                continue;
            };
            if let Some((title, help)) = bind_backup_problem(service, mount) {
                self.problems.error(node.span, title).set_help(help);
            } else if let Some(source) = text(mount, "source") {
                if self.context.files.is_file(Path::new(&source)) {
                    let title = format!("`backup` needs a directory, but `{source}` is a file");
                    self.problems
                        .error(node.span, title)
                        .set_help("put the file in its own directory, and mount that");
                }
                policies.insert(source, self.backup_policy(node));
            }
        }
        policies
    }

    /// Reports unmarked mounts of a shared directory. No node would check their storage.
    pub(super) fn check_shared_binds(&mut self) {
        let all = self
            .section("services")
            .flat_map(|(_, service)| mounts(service));
        let (shared, others): (Vec<_>, Vec<_>) = all
            .filter(|mount| mount.get_str("type") == Some("bind"))
            .filter_map(|mount| Some((mount, mount.get_str("source")?)))
            .partition(|(mount, _)| setting(mount, "shared").and_then(boolean) == Some(true));
        for (mount, source) in others {
            if let Some((_, root)) = shared
                .iter()
                .find(|(_, root)| Path::new(source).starts_with(root))
            {
                let title = format!(
                    "another mount declares that `{root}` is shared, but this one does not"
                );
                let help = "use the long syntax, and add `x-wharfie: {shared: true}`";
                self.problems.error(mount.span, title).set_help(help);
            }
        }
    }

    pub(super) fn volume_settings(&mut self, volume: &Node, spec: &mut VolumeSpec) {
        if let Some(node) = setting(volume, "shared") {
            let is_shared = self.shared(node);
            match sharing_problem(spec, is_shared) {
                Some((title, help)) => {
                    self.problems.error(node.span, title).set_help(help);
                }
                None => spec.shared = is_shared,
            }
        }
        if let Some(node) = setting(volume, "snapshot") {
            match snapshot_problem(spec, node) {
                Some((title, help)) => {
                    self.problems.error(node.span, title).set_help(help);
                }
                None => spec.snapshot_before_update = true,
            }
        }
        if let Some(node) = setting(volume, "backup") {
            match backup_problem(spec) {
                Some((title, help)) => {
                    self.problems.error(node.span, title).set_help(help);
                }
                None => spec.backup = Some(Box::new(self.backup_policy(node))),
            }
        }
    }

    fn shared(&mut self, node: &Node) -> bool {
        let value = boolean(node);
        if value.is_none() {
            self.problems
                .error(node.span, "`shared` must be `true` or `false`");
        }
        value == Some(true)
    }

    /// Parses `backup: {every: 5m, keep: {hourly: 24}}`.
    fn backup_policy(&mut self, node: &Node) -> BackupPolicy {
        let mut policy = BackupPolicy::default();
        for (name, entry) in node.entries() {
            let (field, minimum) = match declared(BACKUP, name) {
                Some("every") => (&mut policy.every, Duration::from_secs(1)),
                Some("verify") => (&mut policy.verify, Duration::from_secs(1)),
                Some("max_pause") => (&mut policy.max_pause, Duration::from_millis(1)),
                Some("keep") => {
                    policy.keep = self.retention(&entry.node);
                    continue;
                }
                _ => {
                    let title = format!("the `backup` of a volume has no setting `{name}`");
                    let help = "the settings are `every`, `keep`, `verify` and `max_pause`";
                    self.problems.error(entry.key, title).set_help(help);
                    continue;
                }
            };
            match self.policy_duration(node, name) {
                Some(duration) if duration < minimum => {
                    let title = format!(
                        "`{name}` must be at least `{}`",
                        value::format_duration(minimum)
                    );
                    self.problems.error(entry.node.span, title);
                }
                Some(duration) => *field = duration,
                None => {}
            }
        }
        if node.get("every").is_none() {
            let help = "for example, write `backup: {every: 1h}`";
            self.problems
                .error(node.span, "`backup` has no interval")
                .set_help(help);
        }
        policy
    }

    fn retention(&mut self, node: &Node) -> Retention {
        let mut keep = Retention::default();
        for (name, entry) in node.entries() {
            let field = match declared(RETENTION, name) {
                Some("last") => &mut keep.last,
                Some("hourly") => &mut keep.hourly,
                Some("daily") => &mut keep.daily,
                Some("weekly") => &mut keep.weekly,
                Some("monthly") => &mut keep.monthly,
                Some("yearly") => &mut keep.yearly,
                _ => {
                    let title = format!("`keep` has no setting `{name}`");
                    let help = "the settings are `last`, `hourly`, `daily`, `weekly`, `monthly` and `yearly`";
                    self.problems.error(entry.key, title).set_help(help);
                    continue;
                }
            };
            match entry.node.as_str().and_then(|text| text.parse().ok()) {
                Some(count @ 1..) => *field = count,
                Some(0) | None => {
                    let title = format!("`{name}` must be a number of snapshots, at least 1");
                    self.problems.error(entry.node.span, title);
                }
            }
        }
        if node.entries().next().is_none() {
            let help = "for example, write `keep: {hourly: 24, daily: 7}`";
            self.problems
                .error(node.span, "`keep` must list what to keep")
                .set_help(help);
        }
        keep
    }
}

/// The title and the help of an error.
type Problem = (&'static str, &'static str);

const EXTERNAL: Problem = (
    "a stack cannot change the settings of an external volume",
    "set it in the stack that owns the volume, or remove `external`",
);

fn sharing_problem(spec: &VolumeSpec, is_shared: bool) -> Option<Problem> {
    let options = spec.driver_opts.get("o");
    let is_bind = options.is_some_and(|it| it.split(',').any(|word| word.trim() == "bind"));
    match (is_shared, spec.is_shared()) {
        _ if spec.external => Some(EXTERNAL),
        (false, true) => Some((
            "a volume on a network file system is always shared",
            "to keep its containers on one node, use a placement constraint",
        )),
        (true, false) if !is_bind && spec.plugin().is_none() => Some((
            "a shared volume needs a directory on a cluster file system",
            "for example, add `driver_opts: {type: none, o: bind, device: /mnt/cephfs/data}`",
        )),
        _ => None,
    }
}

fn snapshot_problem(spec: &VolumeSpec, value: &Node) -> Option<Problem> {
    if value.as_str() != Some("before-update") {
        Some((
            "`snapshot` must be `before-update`",
            "for snapshots on a schedule, use `backup`",
        ))
    } else if spec.external {
        Some(EXTERNAL)
    } else if !spec.is_plain() {
        Some((
            "`snapshot` does not apply to volumes with a `driver` or `driver_opts`",
            "use the snapshots of the storage system",
        ))
    } else {
        None
    }
}

fn backup_problem(spec: &VolumeSpec) -> Option<Problem> {
    if spec.external && is_template(&spec.name) {
        Some(EXTERNAL)
    } else if spec.is_shared() {
        Some((
            "`backup` does not apply to shared volumes",
            "use the snapshots of the storage system",
        ))
    } else if spec.is_in_memory() {
        Some((
            "`backup` does not apply to volumes in memory",
            "remove `backup` or `driver_opts`",
        ))
    } else {
        None
    }
}

fn bind_backup_problem(service: &Node, mount: &Node) -> Option<Problem> {
    if mount.get_str("type") != Some("bind") {
        Some((
            "`backup` applies only to bind mounts here",
            "for a named volume, set it in the top-level `volumes`",
        ))
    } else if setting(mount, "shared").and_then(boolean) == Some(true) {
        Some((
            "`backup` does not apply to shared bind mounts",
            "use the snapshots of the storage system",
        ))
    } else if mount.get_bool("read_only") == Some(true) {
        Some((
            "`backup` does not apply to read-only bind mounts",
            "set it in the service that writes to the directory",
        ))
    } else if deploy::mode(service).is_on_each_node()
        || mount.get_str("source").is_some_and(is_template)
    {
        Some((
            "`backup` needs a single directory, but each container has its own",
            "use a named volume with a template in its `name`",
        ))
    } else {
        None
    }
}

fn setting<'a>(owner: &'a Node, name: &str) -> Option<&'a Node> {
    owner.get(Allowances::KEY)?.get(name)
}

fn mounts(service: &Node) -> &[Node] {
    service.get("volumes").map(Node::items).unwrap_or_default()
}

/// Extension values are untyped.
fn boolean(node: &Node) -> Option<bool> {
    value::parse_bool(node.as_str()?)
}
