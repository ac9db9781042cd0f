//! Observes a container from the inside, as its program does.
//!
//! [`SCRIPT`] runs in busybox's shell, as any user, and writes nothing. [`Facts::parse`] turns its
//! output into named values. It leaves out what legitimately differs between two containers: IDs,
//! addresses, and paths on the host.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

/// Prints lines of the form `SOURCE:TEXT`. It starts few processes, since it runs very often.
pub(crate) const SCRIPT: &str = r#"
echo probe:begin
tr '\0\n' '\n~' </proc/$$/environ | sed 's/^/env:/'
echo "cwd:$(pwd)"
echo "umask:$(umask)"
for fd in 0 1; do [ -t $fd ] && echo "terminal:$fd"; done
for name in /dev/* /sys/class/net/*; do echo "exists:$name"; done
grep -sH '' /proc/self/status /proc/self/limits /proc/self/mountinfo /proc/self/oom_score_adj \
    /etc/hosts /etc/hostname /etc/resolv.conf \
    /proc/sys/kernel/hostname /proc/sys/kernel/domainname /proc/sys/kernel/msgmax \
    /proc/sys/net/core/somaxconn /proc/sys/net/ipv4/ip_unprivileged_port_start \
    /proc/sys/net/ipv4/ping_group_range /proc/sys/net/ipv4/tcp_keepalive_time
(cd /sys/fs/cgroup && grep -sH '' memory.max memory.low memory.swap.max cpu.max cpu.weight \
    cpuset.cpus pids.max memory/memory.limit_in_bytes memory/memory.soft_limit_in_bytes \
    memory/memory.memsw.limit_in_bytes memory/memory.swappiness cpu/cpu.shares \
    cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us cpuset/cpuset.cpus pids/pids.max |
    sed 's/^/cgroup /')
echo probe:end
"#;

/// The fields of `/proc/self/status` that the container's configuration determines.
const STATUS: [&str; 11] = [
    "Uid",
    "Gid",
    "Groups",
    "CapInh",
    "CapPrm",
    "CapEff",
    "CapBnd",
    "CapAmb",
    "NoNewPrivs",
    "Seccomp",
    "Cpus_allowed_list",
];

/// Observations by name, such as `env HOME`, `status Uid`, `limit open files` or `mount /data`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts(pub(crate) BTreeMap<String, String>);

/// An observation in which two [`Facts`] differ. A missing value is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) name: String,
    pub(crate) theirs: Option<String>,
    pub(crate) ours: Option<String>,
}

impl Facts {
    /// Parses the last run of [`SCRIPT`] in `output`. Returns `None` unless that run is complete.
    ///
    /// Additional `NAME:VALUE` lines before `probe:end` become facts as well.
    pub(crate) fn parse(output: &str) -> Option<Self> {
        let (_, last) = output.rsplit_once("probe:begin")?;
        let (last, _) = last.split_once("probe:end")?;
        let mut facts = Self::default();
        for line in without_ids(last).lines() {
            if let Some((source, text)) = line.split_once(':') {
                facts.add(source, text);
            }
        }
        Some(facts)
    }

    pub(crate) fn set(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.0.insert(name.into(), value.into());
    }

    /// Returns how `ours` differs from these facts.
    pub(crate) fn differences(&self, ours: &Self) -> Vec<Difference> {
        let only_ours = ours.0.keys().filter(|name| !self.0.contains_key(*name));
        (self.0.keys().chain(only_ours))
            .map(|name| Difference {
                name: name.clone(),
                theirs: self.0.get(name).cloned(),
                ours: ours.0.get(name).cloned(),
            })
            .filter(|it| it.theirs != it.ours)
            .collect()
    }

    fn add(&mut self, source: &str, text: &str) {
        let words: Vec<&str> = text.split_whitespace().collect();
        match (source, words.as_slice()) {
            ("env", _) => {
                let (name, value) = text.split_once('=').unwrap_or((text, "(no value)"));
                self.set(format!("env {name}"), value);
            }
            ("exists" | "terminal", _) => self.set(format!("{source} {text}"), "yes"),
            ("/proc/self/status", [field, values @ ..]) => {
                let field = field.trim_end_matches(':');
                if STATUS.contains(&field) {
                    self.set(format!("status {field}"), values.join(" "));
                }
            }
            ("/proc/self/limits", ["Max", ..]) => {
                // The columns have fixed widths, and the names contain spaces.
                let (name, values) = text.split_at(26);
                let values: Vec<&str> = values.split_whitespace().take(2).collect();
                self.set(format!("limit {}", name[4..].trim()), values.join(" "));
            }
            ("/proc/self/mountinfo", [_, _, _, _, target, options, .., kind, _, own]) => {
                self.set(format!("mount {target}"), mount(options, kind, own));
            }
            ("/etc/hosts", [address, names @ ..]) if !address.starts_with('#') => {
                // Engines allocate from the private ranges.
                let is_allocated = ["10.", "172.", "192.168."].map(|it| address.starts_with(it));
                let address = if is_allocated.contains(&true) {
                    "private"
                } else {
                    address
                };
                for name in names {
                    self.set(format!("hosts {name} {address}"), "yes");
                }
            }
            ("/etc/resolv.conf", [keyword, values @ ..]) if !keyword.starts_with('#') => {
                let known = self.0.entry(format!("resolv.conf {keyword}")).or_default();
                *known = format!("{known} {}", values.join(" ")).trim().to_owned();
            }
            ("/proc/self/limits" | "/etc/hosts" | "/etc/resolv.conf", _) => {}
            _ => self.set(source, words.join(" ")),
        }
    }
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [theirs, ours] = [&self.theirs, &self.ours].map(|value| {
            value
                .as_ref()
                .map_or("nothing".into(), |it| format!("{it:?}"))
        });
        write!(f, "{}: expected {theirs}, found {ours}", self.name)
    }
}

/// Replaces the IDs of containers and volumes with `ID`.
pub(crate) fn without_ids(text: &str) -> String {
    static ID: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\b([0-9a-f]{64}|[0-9a-f]{12})\b").unwrap());
    ID.replace_all(text, "ID").into_owned()
}

/// Describes a mount by its flags. Only for a tmpfs do the options of the file system come from the
/// container's configuration.
fn mount(options: &str, kind: &str, own_options: &str) -> String {
    let flags = options.split(',').filter(|it| !it.ends_with("atime"));
    let mut words: Vec<&str> = flags.collect();
    if kind == "tmpfs" {
        words.push(kind);
        let is_configured = |it: &&str| it.contains('=');
        words.extend(own_options.split(',').filter(is_configured));
    }
    words.join(",")
}

#[test]
fn reports_what_differs_and_ignores_ids() {
    let parse = |lines: &str| Facts::parse(&format!("probe:begin\n{lines}\nprobe:end")).unwrap();
    let theirs = parse("env:HOSTNAME=0123456789ab\nenv:A=1\n/proc/self/status:Uid:\t0\t0");
    let ours = parse("env:HOSTNAME=ba9876543210\n/proc/self/status:Uid:\t7\t7");
    let differences = theirs.differences(&ours);
    assert_eq!(
        differences
            .iter()
            .map(|it| it.to_string())
            .collect::<Vec<_>>(),
        [
            r#"env A: expected "1", found nothing"#,
            r#"status Uid: expected "0 0", found "7 7""#
        ]
    );
    assert!(Facts::parse(SCRIPT.trim_end().trim_end_matches("probe:end")).is_none());
}
