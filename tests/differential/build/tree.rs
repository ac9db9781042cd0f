//! Generates shell commands that create and change files of every type.
//!
//! A [`Tree`] is only an estimate of the files that exist, so that most commands have an effect. It
//! is never used to judge a result. Every command is harmless whatever it finds: none opens a FIFO
//! or a device.

use std::collections::BTreeMap;

use crate::support::random::Random;

/// `cap_net_raw+ep` and `cap_chown+p`: see capabilities(7).
const CAPABILITIES: [&str; 2] = [
    "0100000200200000000000000000000000000000",
    "0000000201000000000000000000000000000000",
];
/// `u::rwx,u:7:r,g::r,m::r,o::-`, in the kernel's format.
const ACL: &str =
    "0200000001000700ffffffff020004000700000004000400ffffffff10000400ffffffff20000000ffffffff";
const MODES: [&str; 11] = [
    "0", "600", "644", "755", "777", "1777", "2775", "4755", "6711", "u+s", "g+s",
];

/// Relative paths and their types.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    pub(super) files: BTreeMap<String, Type>,
    pub(super) special_files: SpecialFiles,
}

/// Which FIFOs, devices and sockets the commands create.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum SpecialFiles {
    #[default]
    None,
    NoSockets,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Regular,
    Directory,
    Symlink,
    Special,
}

impl Tree {
    /// Returns a command that creates a file, possibly in place of another one.
    pub(super) fn create(&mut self, random: &mut Random) -> String {
        let path = self.new_path(random);
        let text = random.between(0, 3);
        let choices = match self.special_files {
            SpecialFiles::None => 16,
            SpecialFiles::NoSockets => 19,
            SpecialFiles::All => 20,
        };
        let (kind, command) = match random.index(choices) {
            0..=4 => (Type::Regular, format!("echo {text} >'{path}'")),
            5 => {
                // Large files take other routes through the builder.
                let size = random.pick(&[0, 512, 40_000, 1_100_000]);
                let command = format!("yes {text} | head -c {size} >'{path}'");
                (Type::Regular, command)
            }
            6..=10 => (Type::Directory, format!("mkdir '{path}'")),
            11..=13 => {
                let target = self.link_target(random);
                (Type::Symlink, format!("ln -s '{target}' '{path}'"))
            }
            14 | 15 => {
                let source = self.pick(random, |kind| kind != Type::Directory);
                (self.kind(&source), format!("ln '{source}' '{path}'"))
            }
            16 => (Type::Special, format!("mkfifo '{path}'")),
            19 => (Type::Special, format!("files socket '{path}'")),
            _ => {
                // Major number 60 is reserved for experiments.
                let device = random.pick(&["c 1 3", "c 1 5", "b 60 3", "c 60 300"]);
                (Type::Special, format!("mknod '{path}' {device}"))
            }
        };
        self.remove(&path);
        self.files.insert(path.clone(), kind);
        // With a fixed time, a replacement can differ from the original in a single property.
        let time = if random.happens(600) {
            format!(" && files time 5 0 '{path}'")
        } else {
            String::new()
        };
        format!("rm -rf '{path}' && {command}{time}")
    }

    /// Returns a command that changes one property of a file.
    pub(super) fn modify(&self, random: &mut Random) -> String {
        let any = self.pick(random, |_| true);
        let regular = self.pick(random, |kind| kind == Type::Regular);
        let directory = self.pick(random, |kind| kind == Type::Directory);
        let plain = random.pick(&[&regular, &directory]).to_string();
        match random.index(20) {
            0..=3 => format!("chmod {} '{any}'", random.pick(&MODES)),
            4..=6 => {
                let owner = random.pick(&["5", ":6", "5:6", "0:0", "1000:1000", "3000000:70000"]);
                format!("chown -h {owner} '{any}'")
            }
            7 => {
                let time = random.pick(&["5 0", "9 0", "5 250000000", "0 0", "1000000000 1"]);
                format!("files time {time} '{any}'")
            }
            8 | 9 => {
                let value = random.pick(&["31", "32", "00ff0a", "''"]);
                format!("files set user.x {value} '{plain}'")
            }
            10..=12 => {
                let value = random.pick(&CAPABILITIES);
                format!("files set security.capability {value} '{regular}'")
            }
            13 => format!("files set system.posix_acl_access {ACL} '{any}'"),
            14 => format!("files set system.posix_acl_default {ACL} '{directory}'"),
            15 => {
                let name = random.pick(&["user.x", "security.capability"]);
                format!("files unset {name} '{regular}'")
            }
            16 | 17 => format!("files flip '{regular}'"),
            18 => {
                let write = random.pick(&["echo more", "true"]);
                format!("[ -f '{regular}' ] && {write} >>'{regular}'")
            }
            _ => {
                // The same content and properties, as a hard link or as a separate file.
                let (copy, other) = (random.pick(&["ln", "cp -a"]), format!("{regular}2"));
                format!("rm -rf '{other}' && {copy} '{regular}' '{other}'")
            }
        }
    }

    /// Returns any command.
    pub(super) fn change(&mut self, random: &mut Random) -> String {
        let source = self.pick(random, |_| true);
        match random.index(20) {
            _ if self.files.len() < 3 => self.create(random),
            0..=6 => self.create(random),
            7 | 8 => {
                self.remove(&source);
                format!("rm -rf '{source}'")
            }
            9 | 10 => {
                let (path, program) = (self.new_path(random), *random.pick(&["mv", "cp -a"]));
                if path.starts_with(&source) || source.starts_with(&path) {
                    return self.modify(random);
                }
                let moved = self.copied(&source, &path);
                self.remove(&path);
                if program == "mv" {
                    self.remove(&source);
                }
                self.files.extend(moved);
                format!("rm -rf '{path}' && {program} '{source}' '{path}'")
            }
            11 => {
                let all = ["find . -exec files time 5 0 {} +", "chown -hR 5:6 ."];
                random.pick(&all).to_string()
            }
            _ => self.modify(random),
        }
    }

    /// Returns whether there are regular files, which most properties need.
    pub(super) fn has_regular_files(&self) -> bool {
        self.files.values().any(|kind| *kind == Type::Regular)
    }

    /// Returns a file of a wanted type, or a name that may not exist if there is none.
    pub(super) fn pick(&self, random: &mut Random, is_wanted: impl Fn(Type) -> bool) -> String {
        let files = self.files.iter().filter(|(_, kind)| is_wanted(**kind));
        let paths: Vec<&String> = files.map(|(path, _)| path).collect();
        let picked = paths.get(random.index(paths.len()));
        picked.map_or("a".to_owned(), |path| path.to_string())
    }

    /// Returns a name in one of the directories. There are few names, so it often exists.
    pub(super) fn new_path(&self, random: &mut Random) -> String {
        let name = match random.index(30) {
            0 => "two words".to_owned(),
            1 => "é".to_owned(),
            2 => ".hidden".to_owned(),
            // Longer than the name field of a tar header.
            3 => "n".repeat(101),
            _ => random.pick(&["a", "b", "c", "d", "ab"]).to_string(),
        };
        let parent = self.pick(random, |kind| kind == Type::Directory);
        if self.kind(&parent) == Type::Directory && random.happens(550) {
            format!("{parent}/{name}")
        } else {
            name
        }
    }

    pub(super) fn kind(&self, path: &str) -> Type {
        match path {
            "." => Type::Directory,
            _ => self.files.get(path).copied().unwrap_or(Type::Regular),
        }
    }

    /// Returns the files of a copy of `source` at `target`. Either can be `.`.
    pub(super) fn copied(&self, source: &str, target: &str) -> Vec<(String, Type)> {
        let rename = |path: &str| match source {
            "." => Some(format!("{target}/{path}")),
            _ if path == source => Some(target.to_owned()),
            _ => Some(format!("{target}/{}", below(path, source)?)),
        };
        (self.files.iter())
            .filter_map(|(path, kind)| Some((rename(path)?, *kind)))
            .map(|(path, kind)| (path.trim_start_matches("./").to_owned(), kind))
            .filter(|(path, _)| path != ".")
            .collect()
    }

    fn remove(&mut self, path: &str) {
        (self.files).retain(|other, _| other != path && below(other, path).is_none());
    }

    fn link_target(&self, random: &mut Random) -> String {
        let path = self.pick(random, |_| true);
        match random.index(6) {
            0 => format!("/t/{path}"),
            1 => format!("../{path}"),
            2 => format!(".//{path}/"),
            3 => "missing".to_owned(),
            _ => path,
        }
    }
}

fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    path.strip_prefix(directory)?.strip_prefix('/')
}
