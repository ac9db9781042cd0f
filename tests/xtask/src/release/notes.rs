//! Writes the release notes: the files, how to install them, and the version's section of the changelog. Pure.

use anyhow::Context;

use super::VERSION;
use super::target::{GLIBC, Target};

pub(super) fn write(
    changelog: &str,
    commit: &str,
    profile: &str,
    targets: &[Target],
) -> anyhow::Result<String> {
    let changes = section(changelog, VERSION)
        .with_context(|| format!("CHANGELOG.md has no section `## {VERSION}`"))?;
    let changes = without_relative_links(changes);
    let archives: String = targets.iter().copied().map(row).collect();
    Ok(format!(
        "# wharfie {VERSION}

Built from commit {commit} with the `{profile}` profile.

## Install

Run `sh install.sh LOCATION`, where `LOCATION` is the directory or the URL of these files. The script verifies them
against `SHA256SUMS`. On Debian and Ubuntu, you can install a `.deb` package instead.

| Archive | Contents |
|---|---|
{archives}
Each archive has a software bill of materials in CycloneDX format, whose name ends in `.cdx.json`.

## Changes

{changes}
"
    ))
}

fn row(target: Target) -> String {
    let contents = if target.is_linux() {
        format!("The node and the client. They need glibc {GLIBC}, and the node needs Linux 5.12.")
    } else {
        "The client for macOS. It is linked on Linux, and has not been run on a Mac.".to_owned()
    };
    format!("| `{}` | {contents} |\n", target.file_name("tar.gz"))
}

/// Returns the text below the heading `## VERSION`, which may continue with a date.
fn section<'a>(changelog: &'a str, version: &str) -> Option<&'a str> {
    changelog.split("\n## ").skip(1).find_map(|section| {
        let (heading, text) = section.split_once('\n')?;
        (heading.split(' ').next() == Some(version)).then(|| text.trim())
    })
}

/// Replaces links into the repository with their text, because the notes are read outside of it.
fn without_relative_links(markdown: &str) -> String {
    let (mut result, mut rest) = (String::new(), markdown);
    while let Some((before, after)) = rest.split_once("](") {
        result.push_str(before);
        rest = match (result.rfind('['), after.split_once(')')) {
            (Some(start), Some((link, after))) if !link.contains("://") => {
                result.remove(start);
                after
            }
            _ => {
                result.push_str("](");
                after
            }
        };
    }
    result + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_only_the_section_of_the_version() {
        let changelog = "# Changelog\n\n## 0.1.10\n\nlater\n\n## 0.1.1 - 2027-01-04\n\n### Added\n\nit\n\n## 0.1.0\n\nfirst\n";
        assert_eq!(section(changelog, "0.1.1"), Some("### Added\n\nit"));
        assert_eq!(section(changelog, "0.1.0"), Some("first"));
        assert_eq!(section(changelog, "0.2.0"), None);
    }

    #[test]
    fn keeps_only_the_links_that_work_outside_the_repository() {
        assert_eq!(
            without_relative_links("`[a]`, [the\nguide](docs/a.md#b), [age](https://example.com)."),
            "`[a]`, the\nguide, [age](https://example.com)."
        );
    }

    #[test]
    fn the_changelog_has_this_version() {
        let changelog = include_str!("../../../../CHANGELOG.md");
        assert!(section(changelog, VERSION).is_some());
    }
}
