//! The attributes that generated services have, and their values in different notations.
//!
//! Any combination is valid. `%` stands for a digit that is different for each service, so that
//! ports and names do not collide.

/// An attribute's key, and the values to choose from.
pub(super) type Attribute = (&'static str, &'static [&'static str]);

/// The attributes that most real files have, and that merge in the most complicated ways.
pub(super) const COMMON: &[Attribute] = &[
    (
        "environment",
        &[
            "{A: file, B: '${B:-unset}'}",
            "[A=list, B, C=]",
            "{A: null, C: 3, IMAGE: null}",
            "[IMAGE, 'D=${A-x}${C:+ and $C}']",
            "{B: '$$B', D: \"two\\nlines\", E: 'a=b c'}",
            "{IMAGE: '', A: '${NONE:-${B:-nested}}', E: 'true'}",
            "['PATH=/bin:/usr/bin', HOME=/tmp, 'E=${A+set}', a.b-c=1]",
            "{HOSTNAME: own, TERM: dumb, D: 'é \"q\" #x'}",
        ],
    ),
    (
        "env_file",
        &[
            "one.env",
            "[one.env, two.env]",
            "[two.env, one.env]",
            "[{path: absent.env, required: false}, two.env]",
            "[{path: one.env, format: raw}]",
        ],
    ),
    (
        "volumes",
        &[
            "['data:/data']",
            "['data:/data:ro', 'cache:/cache']",
            "['/data']",
            "['/cache', './host:/host']",
            "['cache:/data', './host:/host:ro']",
            "['./host%:/data/', 'data:/data/inner']",
            "[{type: volume, source: data, target: /data, volume: {nocopy: true}}]",
            "[{type: volume, target: /cache}, 'cache:/state']",
            "[{type: bind, source: ./long, target: /host, bind: {}}]",
            "[{type: bind, source: ., target: /host, read_only: true}]",
            "[{type: tmpfs, target: /cache, tmpfs: {size: 2m, mode: 0o1770}}]",
        ],
    ),
    (
        "labels",
        &["{a: one, b: '${A:-}'}", "[a=two, c]", "{c: 3, d.e: ''}"],
    ),
    (
        "user",
        &[
            "app",
            "'1234'",
            "'1234:50'",
            "'app:staff'",
            "root",
            "'${ID:-7}'",
        ],
    ),
    ("image", &["app:1", "app:2", "app", "'app:${VERSION:-1}'"]),
];

pub(super) const OTHER: &[Attribute] = &[
    ("working_dir", &["/tmp", "/made/here", "/data"]),
    (
        "entrypoint",
        &["[env, VIA=list]", "env 'VIA=a b'", "[]", "''"],
    ),
    ("group_add", &["[staff]", "['77', 78]"]),
    (
        "cap_add",
        &[
            "[NET_ADMIN]",
            "[CAP_SYS_TIME, sys_nice]",
            "[CHOWN]",
            "[SYS_PTRACE]",
        ],
    ),
    ("cap_drop", &["[ALL]", "[CHOWN, NET_RAW]", "[NET_ADMIN]"]),
    (
        "security_opt",
        &["['no-new-privileges:true']", "[seccomp=unconfined]"],
    ),
    ("read_only", &["true", "false", "'${FLAG:-true}'"]),
    ("init", &["true", "false"]),
    ("tty", &["true", "false"]),
    ("stdin_open", &["true"]),
    (
        "tmpfs",
        &[
            "/scratch",
            "['/scratch:size=1m,mode=700,exec']",
            "[/run, /tmp]",
        ],
    ),
    ("shm_size", &["8m", "'16MB'", "4194304"]),
    (
        "devices",
        &["['/dev/null:/dev/sink']", "['/dev/zero:/dev/sink:r']"],
    ),
    (
        "ulimits",
        &[
            "{nofile: 2000}",
            "{nofile: {soft: 500, hard: 900}, core: 0}",
            "{nproc: 5000, stack: 4194304}",
        ],
    ),
    ("oom_score_adj", &["100", "500"]),
    ("cpu_shares", &["512", "2048"]),
    ("cpuset", &["'0'"]),
    ("mem_swappiness", &["0", "10"]),
    ("stop_signal", &["SIGUSR1", "SIGINT", "USR2"]),
    ("stop_grace_period", &["1m", "45s"]),
    ("label_file", &["one.env", "[two.env]"]),
    ("annotations", &["{a: b}", "[c=d]"]),
    (
        "logging",
        &["{options: {max-size: 1m}}", "{driver: json-file}"],
    ),
    ("pull_policy", &["never", "missing"]),
    (
        "secrets",
        &[
            "[token]",
            "[{source: token, target: other}]",
            "[token, key]",
        ],
    ),
    (
        "configs",
        &["[settings]", "[{source: settings, target: /etc/settings}]"],
    ),
    ("x-note", &["one", "{two: 2}"]),
];

/// The attributes that need a network namespace of the service's own.
pub(super) const NETWORK: &[Attribute] = &[
    (
        "networks",
        &[
            "[back]",
            "[default, back]",
            "{default: {aliases: [alias]}}",
            "{back: {aliases: [alias, other]}, default: null}",
        ],
    ),
    ("hostname", &["box%", "'box%.example'"]),
    ("domainname", &["example.org"]),
    (
        "extra_hosts",
        &[
            "['one:192.0.2.1']",
            "{one: 192.0.2.2, two: '2001:db8::2'}",
            "['two=192.0.2.3', 'gate:host-gateway']",
        ],
    ),
    ("dns", &["192.0.2.54", "[192.0.2.54, 192.0.2.53]"]),
    ("dns_search", &["example.org", "[a.example, b.example]"]),
    ("dns_opt", &["['timeout:1']", "['ndots:2']"]),
    (
        "sysctls",
        &[
            "{net.core.somaxconn: 300}",
            "[net.core.somaxconn=400, net.ipv4.tcp_keepalive_time=70]",
        ],
    ),
    ("expose", &["[81]", "['82-83', 84/udp]"]),
];

/// The attributes that allow only one container.
pub(super) const SINGLE: &[Attribute] = &[
    (
        "ports",
        &[
            "['8%01:80']",
            "['127.0.0.1:8%02:80', '8%03:81/udp']",
            "['0.0.0.0:8%04:80']",
            "['[::1]:8%05:80']",
            "['8%06-8%07:80-81']",
            "[{target: 81, published: '8%08', host_ip: 127.0.0.2}]",
            "[{target: 80, published: 8%09, mode: host}]",
        ],
    ),
    ("container_name", &["named%", "renamed%"]),
];

/// Limits in the notation that excludes [`DEPLOY`].
pub(super) const LIMITS: &[Attribute] = &[
    ("mem_limit", &["64m", "'0.125g'", "100663296"]),
    ("mem_reservation", &["16m", "32M"]),
    ("cpus", &["0.5", "'0.75'"]),
    ("pids_limit", &["100", "-1"]),
];

pub(super) const DEPLOY: &[Attribute] = &[
    ("deploy/replicas", &["2", "0", "'${COUNT:-1}'"]),
    (
        "deploy/resources/limits",
        &["{memory: 64m}", "{cpus: '0.5', pids: 90}"],
    ),
    ("deploy/resources/reservations", &["{memory: 16m}"]),
    ("deploy/labels", &["{a: b}"]),
];

/// The attributes of a service that keeps running.
pub(super) const SERVER: &[Attribute] = &[
    (
        "command",
        &[
            "program serve 'one word' two\\ words",
            "[program, serve, '', '$$A', '${A:-}']",
            "program serve \"${B:-b}\" a=b",
        ],
    ),
    (
        "restart",
        &["always", "unless-stopped", "on-failure:2", "'no'"],
    ),
    (
        "post_start",
        &[
            "[{command: program mark started}]",
            "[{command: [program, mark, hook], user: app, environment: {A: hook}}]",
        ],
    ),
    ("pre_stop", &["[{command: program mark stopping}]"]),
];

/// Attributes for projects that are only loaded, because running them is slow or needs a special
/// host.
pub(super) const LOADED_ONLY: &[Attribute] = &[
    (
        "build",
        &[
            ".",
            "../app",
            "{context: ./app, dockerfile: Other, args: [A, B=b]}",
            "{args: {A: '${A:-}', C: null}, target: last, tags: [one]}",
            "{context: app, labels: [a=b], cache_from: [one, two], extra_hosts: ['h=192.0.2.1']}",
            "{additional_contexts: [more=./more], secrets: [token], tags: [one, two], shm_size: 1m}",
        ],
    ),
    (
        "healthcheck",
        &[
            "{test: 'true && true', interval: 90s}",
            "{test: [CMD, 'true'], retries: 2}",
            "{test: [CMD-SHELL, 'echo $$A'], start_period: 1m30s, timeout: 500ms}",
        ],
    ),
    (
        "develop",
        &[
            "{watch: [{path: ./src, action: sync, target: /src, ignore: [a]}]}",
            "{watch: [{path: ., action: restart}]}",
        ],
    ),
    (
        "deploy/placement",
        &[
            "{constraints: [node.role==manager]}",
            "{constraints: [node.role==manager, node.labels.a==b]}",
            "{preferences: [{spread: node.labels.a}], max_replicas_per_node: 2}",
        ],
    ),
    (
        "deploy/update_config",
        &[
            "{order: start-first, delay: 5s}",
            "{parallelism: 2, monitor: 1m}",
        ],
    ),
    (
        "deploy/restart_policy",
        &["{condition: any}", "{max_attempts: 3, window: 2m}"],
    ),
    (
        "logging",
        &[
            "{driver: syslog, options: {tag: a}}",
            "{driver: local}",
            "{options: {max-file: 3}}",
        ],
    ),
    (
        "secrets",
        &[
            "[{source: key, target: other, mode: 0o400}]",
            "[{source: token, uid: '1'}]",
        ],
    ),
    ("configs", &["[{source: settings, mode: 0o440, gid: '5'}]"]),
    (
        "device_cgroup_rules",
        &["['c 1:3 r']", "['c 1:3 r', 'b 7:* rw']"],
    ),
    (
        "volumes",
        &[
            "['~/x:/data:z', '../up:/cache:ro,rshared']",
            "['${DIR:-./d}:/host', 'data:/data:nocopy']",
        ],
    ),
    (
        "devices",
        &[
            "[{source: /dev/null, target: /dev/sink, permissions: rw}]",
            "[/dev/zero]",
        ],
    ),
];

/// The values of a variable in an env file.
pub(super) const DOTENV_VALUES: &[&str] = &[
    "plain",
    "",
    "two words # comment",
    "'single $A'",
    "\"double ${A:-none}\\tx\"",
    "${B:-fallback}",
    "a#b",
    "$${A}",
];
