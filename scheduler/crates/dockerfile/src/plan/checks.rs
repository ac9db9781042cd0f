//! The BuildKit checks that need more than the text of one instruction.

use std::collections::BTreeMap;
use std::ops::Range;

use super::base_image::ImageRequest;
use super::options::BuildOptions;
use super::platform::BuildPlatform;
use super::stage::{Current, Stages};
use crate::Dockerfile;
use crate::image::ImageDocument;
use crate::instruction::{CommandLine, From, Instruction, Kind, Word};
use crate::problem::{Check, Problem};

/// Reports stages whose base image name is empty unless the user passes an argument.
pub(super) fn missing_defaults(file: &Dockerfile, options: &BuildOptions) -> Vec<Problem> {
    let images = BTreeMap::new();
    let options = BuildOptions {
        args: BTreeMap::new(),
        ..options.clone()
    };
    let mut stages = Stages::new(file, &options, &images);
    let globals = stages.globals();
    let mut problems = Vec::new();
    for image in file.stages.iter().map(|stage| &stage.from.image) {
        let name = stages.expand(image, &globals);
        // An IPv6 address has empty parts.
        if name.is_empty() || name.split(['/', ':', '@']).any(str::is_empty) && !name.contains('[')
        {
            let title = format!(
                "Default value for ARG {} results in empty or invalid base image name",
                image.text
            );
            let check = Check::InvalidDefaultArgInFrom;
            problems.push(Problem::finding(check, image.range.clone(), title));
        }
    }
    problems
}

impl Stages<'_> {
    /// Checks `FROM --platform`: the build's own platform is redundant, and any other platform
    /// should be the user's choice.
    pub(super) fn check_platform(&mut self, from: &From, word: &Word, platform: &BuildPlatform) {
        let used = self.variables_of(word);
        let stage = from.name.as_ref().map_or("", |name| name.text.as_str());
        let is_named_after = |part: &String| stage.contains(part.as_str());
        let (check, title) = if used.is_empty() {
            if is_named_after(&platform.os) || is_named_after(&platform.architecture) {
                return;
            }
            let title = format!(
                "FROM --platform flag should not use constant value {:?}",
                word.text
            );
            (Check::FromPlatformFlagConstDisallowed, title)
        } else if used.iter().eq(["TARGETPLATFORM"]) && *platform == self.options.platform {
            let title = format!(
                "Setting platform to predefined {} in FROM is redundant as this is the default behavior",
                word.text
            );
            (Check::RedundantTargetPlatform, title)
        } else {
            return;
        };
        let place = word.range.clone();
        self.findings.push(Problem::finding(check, place, title));
    }

    /// Checks the base image's platform: a locally built image may be for another platform.
    pub(super) fn check_image_platform(
        &mut self,
        wanted: &ImageRequest,
        found: &ImageDocument,
        range: &Range<usize>,
    ) {
        let actual = format!("{}/{}", found.os, found.architecture);
        let expected = format!("{}/{}", wanted.platform.os, wanted.platform.architecture);
        if found.architecture.is_empty() || actual == expected {
            return;
        }
        let title = format!(
            "Base image {} was pulled with platform {actual:?}, expected {expected:?} for current build",
            wanted.reference
        );
        let check = Check::InvalidBaseImagePlatform;
        self.findings
            .push(Problem::finding(check, range.clone(), title));
    }

    /// Reports copying a file that is excluded from the context. A negated pattern may re-include
    /// the file.
    pub(super) fn check_ignored(&mut self, path: &str, range: &Range<usize>, verb: &str) {
        let ignored = &self.options.ignored;
        if !ignored.brings_back() && ignored.excludes(path) {
            let title =
                format!("Attempting to {verb} file {path:?} that is excluded by .dockerignore");
            let check = Check::CopyIgnoredFile;
            self.findings
                .push(Problem::finding(check, range.clone(), title));
        }
    }

    /// Reports names that suggest a secret, which would persist in the image.
    pub(super) fn check_secret(&mut self, name: &str, range: &Range<usize>, instruction: &str) {
        let lower = name.to_ascii_lowercase();
        let words = [
            "apikey",
            "auth",
            "credential",
            "credentials",
            "key",
            "password",
            "pword",
            "passwd",
            "secret",
            "token",
        ];
        // A file name, for example, is not a secret.
        let harmless = ["public", "file", "version"];
        let is_secret = lower.split('_').any(|part| words.contains(&part))
            && !lower.split('_').any(|part| harmless.contains(&part));
        if is_secret {
            let title = format!(
                "Do not use ARG or ENV instructions for sensitive data ({instruction} {name:?})"
            );
            self.findings.push(Problem::finding(
                Check::SecretsUsedInArgOrEnv,
                range.clone(),
                title,
            ));
        }
    }

    /// Recommends the exec form, because a shell does not forward signals. A shell that the file
    /// selects explicitly is intentional.
    pub(super) fn check_exec_form(&mut self, current: &Current<'_>, command: &CommandLine) {
        let keyword = &current.instruction.keyword;
        if matches!(command, CommandLine::Shell(_)) && current.state.image.config.shell.is_empty() {
            let title = format!(
                "JSON arguments recommended for {} to prevent unintended behavior related to OS signals",
                keyword.text
            );
            let place = keyword.range.clone();
            let check = Check::JsonArgsRecommended;
            self.findings.push(Problem::finding(check, place, title));
        }
    }

    /// Reports repeated instructions of which only the last takes effect.
    pub(super) fn check_repeated(&mut self, instructions: &[Instruction]) {
        let name = |instruction: &Instruction| match instruction.kind {
            Kind::Cmd(_) => Some("CMD"),
            Kind::Entrypoint(_) => Some("ENTRYPOINT"),
            Kind::Healthcheck(_) => Some("HEALTHCHECK"),
            _ => None,
        };
        for (at, instruction) in instructions.iter().enumerate() {
            let Some(own) = name(instruction) else {
                continue;
            };
            let mut later = instructions.iter().skip(at + 1);
            if let Some(next) = later.find(|other| name(other) == Some(own)) {
                let title = format!(
                    "Multiple {} instructions should not be used in the same stage because only the last one will be used",
                    next.keyword.text
                );
                let check = Check::MultipleInstructionsDisallowed;
                self.findings.push(Problem::finding(
                    check,
                    instruction.keyword.range.clone(),
                    title,
                ));
            }
        }
    }
}
