//! Resolves the user of a container's process, given in Docker's syntax, using the image's account
//! files.
//!
//! ```text
//! "web:www-data" + group_add ["999"]  ──►  uid 1000, gid 33, groups [999], home /home/web
//! ```
//!
//! Numbers are used directly and need no entry, whereas names need one. A number is never looked up
//! as a name, so that an image cannot override the IDs that the operator has chosen. A string that
//! is neither a decimal number below 2³¹ nor a name in the files is rejected, so that no invalid
//! value ends up as UID 0.

pub mod layers;

use std::path::{Path, PathBuf};

use crate::ContainerError;

/// The image's account files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserFiles {
    /// Content of `/etc/passwd`; empty if the image has none.
    pub passwd: Vec<u8>,
    /// Content of `/etc/group`; empty if the image has none.
    pub group: Vec<u8>,
}

/// The ids and the home directory of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedUser {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups excluding `gid`, sorted in ascending order and deduplicated.
    pub groups: Vec<u32>,
    /// Home directory; `/` if the account files have none.
    pub home: String,
}

impl ResolvedUser {
    /// Returns the groups for setgroups(2), including the primary group. A program that changes its
    /// group must remain a member, so that permissions denied to that group stay denied
    /// (CVE-2022-36109).
    pub(crate) fn all_gids(&self) -> Vec<u32> {
        let mut all = self.groups.clone();
        let at = all.partition_point(|group| *group < self.gid);
        all.insert(at, self.gid);
        all
    }
}

/// The reason why a user cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    #[error("user `{user}` is not in the image's /etc/passwd")]
    UnknownUser { user: String },
    #[error("group `{group}` is not in the image's /etc/group")]
    UnknownGroup { group: String },
    #[error("id `{id}` is not between 0 and 2147483647")]
    OutOfRange { id: String },
    #[error("`{text}` is not of the form `user` or `user:group`")]
    Syntax { text: String },
}

impl UserFiles {
    /// Reads both files from a container's overlay of `layers`, uppermost first.
    ///
    /// # Errors
    ///
    /// [`ContainerError::Io`] if a file exists but cannot be read. A missing file is empty.
    pub fn from_layers(layers: &[PathBuf]) -> Result<Self, ContainerError> {
        let read = |path| layers::read(layers, Path::new(path));
        Ok(Self {
            passwd: read("/etc/passwd")?.unwrap_or_default(),
            group: read("/etc/group")?.unwrap_or_default(),
        })
    }
}

/// Resolves `user` and `group_add` with the image's account files.
///
/// `user` is `name`, `uid`, `name:group` or `uid:gid`; empty means root. Without a group, the
/// process gets the account's primary group and all groups that list it as a member; with a
/// group it gets only that one. The groups of `group_add` are added in both cases.
///
/// # Errors
///
/// Returns [`UserError`] for a name without an entry, a number of 2³¹ or more, and a second colon.
///
/// Source: `GetExecUser` of github.com/moby/sys/user; its 32-bit overflow was CVE-2024-40635.
pub fn resolve(
    user: &str,
    group_add: &[String],
    files: &UserFiles,
) -> Result<ResolvedUser, UserError> {
    let (user_part, group_part) = match user.split_once(':') {
        Some((_, group)) if group.contains(':') => {
            return Err(UserError::Syntax {
                text: user.to_owned(),
            });
        }
        Some((name, group)) => (name, (!group.is_empty()).then_some(group)),
        None => (user, None),
    };
    let account = find_account(
        if user_part.is_empty() { "0" } else { user_part },
        &files.passwd,
    )?;
    let mut groups = group_add
        .iter()
        .map(|group| find_group(group, &files.group))
        .collect::<Result<Vec<_>, _>>()?;
    let gid = match group_part {
        Some(group) => find_group(group, &files.group)?,
        None => {
            groups.extend(groups_of_member(account.name.as_deref(), &files.group));
            account.gid
        }
    };
    groups.sort_unstable();
    groups.dedup();
    groups.retain(|group| *group != gid);
    Ok(ResolvedUser {
        uid: account.uid,
        gid,
        groups,
        home: account.home,
    })
}

struct Account {
    /// The name, or `None` for a number without an entry.
    name: Option<String>,
    uid: u32,
    gid: u32,
    home: String,
}

fn find_account(name: &str, passwd: &[u8]) -> Result<Account, UserError> {
    let number = parse_id(name)?;
    let entry = lines(passwd)
        .filter_map(parse_passwd_line)
        .find(|account| match number {
            Some(uid) => account.uid == uid,
            None => account.name.as_deref() == Some(name),
        });
    match (entry, number) {
        (Some(account), _) => Ok(account),
        (None, Some(uid)) => Ok(Account {
            name: None,
            uid,
            gid: 0,
            home: "/".to_owned(),
        }),
        (None, None) => Err(UserError::UnknownUser {
            user: name.to_owned(),
        }),
    }
}

fn find_group(name: &str, group_file: &[u8]) -> Result<u32, UserError> {
    if let Some(gid) = parse_id(name)? {
        return Ok(gid);
    }
    lines(group_file)
        .filter_map(parse_group_line)
        .find(|group| group.name == name)
        .map(|group| group.gid)
        .ok_or_else(|| UserError::UnknownGroup {
            group: name.to_owned(),
        })
}

fn groups_of_member<'a>(
    name: Option<&'a str>,
    group_file: &'a [u8],
) -> impl Iterator<Item = u32> + 'a {
    lines(group_file)
        .filter_map(parse_group_line)
        .filter(move |group| name.is_some_and(|name| group.members.split(',').any(|m| m == name)))
        .map(|group| group.gid)
}

/// Parses decimal digits. Returns `None` for a name.
fn parse_id(text: &str) -> Result<Option<u32>, UserError> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Ok(None);
    }
    match text.parse::<u32>() {
        // The kernel treats 2³² - 1 as "no change", and many programs store IDs in an `int`.
        Ok(id) if id <= i32::MAX as u32 => Ok(Some(id)),
        Ok(_) | Err(_) => Err(UserError::OutOfRange {
            id: text.to_owned(),
        }),
    }
}

fn lines(file: &[u8]) -> impl Iterator<Item = &str> {
    // A name in the spec is UTF-8, so it cannot match a line that is not.
    file.split(|b| *b == b'\n')
        .filter_map(|line| std::str::from_utf8(line).ok())
}

/// Parses `name:password:uid:gid:comment:home:shell`. A line with an invalid number is skipped, and
/// never treated as root.
fn parse_passwd_line(line: &str) -> Option<Account> {
    let fields: Vec<&str> = line.trim().split(':').collect();
    let [name, _, uid, gid, rest @ ..] = fields.as_slice() else {
        return None;
    };
    let home = rest
        .get(1)
        .copied()
        .filter(|home| home.starts_with('/'))
        .unwrap_or("/");
    Some(Account {
        name: Some((*name).to_owned()),
        uid: parse_id(uid).ok()??,
        gid: parse_id(gid).ok()??,
        home: home.to_owned(),
    })
}

struct GroupEntry<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

/// Parses `name:password:gid:member,member`.
fn parse_group_line(line: &str) -> Option<GroupEntry<'_>> {
    let mut fields = line.trim().split(':');
    let (name, _, gid) = (fields.next()?, fields.next()?, fields.next()?);
    Some(GroupEntry {
        name,
        gid: parse_id(gid).ok()??,
        members: fields.next().unwrap_or(""),
    })
}

#[cfg(test)]
mod tests;
