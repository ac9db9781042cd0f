//! Applies individual instructions to an image's settings: `docker commit --change`,
//! `docker import --change`.
//!
//! ```text
//! settings, ["ENV A=1", "CMD run"] ─► settings
//! ```
//!
//! The instructions have the same meaning as in a Dockerfile. Instructions that change files are
//! rejected.
//!
//! Source: docs.docker.com, "docker container commit", "--change".

use std::collections::BTreeMap;

use thiserror::Error;

use super::options::BuildOptions;
use super::stage::Stages;
use crate::Dockerfile;
use crate::image::ImageSettings;
use crate::instruction::Instruction;
use crate::problem::Problem;

const ALLOWED: [&str; 11] = [
    "CMD",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "HEALTHCHECK",
    "LABEL",
    "ONBUILD",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];
/// Instructions must be inside a stage. The stage's base is ignored.
const STAGE: &str = "FROM scratch\n";

/// An instruction that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{change}` cannot be applied to an image: {reason}")]
pub struct ChangeError {
    change: String,
    reason: String,
}

/// Applies instructions to settings, in order.
///
/// # Errors
///
/// Returns [`ChangeError`] for an instruction that is invalid or not allowed.
pub fn change_settings(
    settings: ImageSettings,
    changes: &[String],
) -> Result<ImageSettings, ChangeError> {
    let file = Dockerfile::parse("changes", &format!("{STAGE}{}", changes.join("\n")));
    let failed = |at: usize, reason: String| ChangeError {
        change: change_at(changes, at),
        reason,
    };
    let invalid = |problem: &Problem| failed(problem.range.start, problem.message());
    let mut problems = file.problems.iter();
    if let Some(problem) = problems.find(|problem| problem.check.is_none()) {
        return Err(invalid(problem));
    }
    let other_stages = file.stages.iter().skip(1).map(|stage| &stage.instruction);
    let instructions = file.stages.iter().flat_map(|stage| &stage.instructions);
    let is_refused = |instruction: &&Instruction| {
        let keyword = instruction.keyword.text.to_ascii_uppercase();
        !ALLOWED.contains(&keyword.as_str())
    };
    if let Some(refused) = instructions.chain(other_stages).find(is_refused) {
        let reason = format!("only {} are supported", ALLOWED.join(", "));
        return Err(failed(refused.range.start, reason));
    }
    let Some(stage) = file.stages.first() else {
        return Ok(settings);
    };
    // This flag marks images built by BuildKit. A change neither sets nor clears it.
    let args_escaped = settings.args_escaped;
    let (options, images) = (BuildOptions::default(), BTreeMap::new());
    let mut stages = Stages::new(&file, &options, &images);
    let changed = stages.change(stage, settings);
    match stages.errors.first() {
        Some(problem) => Err(invalid(problem)),
        None => Ok(ImageSettings {
            args_escaped,
            ..changed
        }),
    }
}

/// Returns the change at a position in the file.
fn change_at(changes: &[String], at: usize) -> String {
    let mut end = STAGE.len();
    let found = changes.iter().find(|change| {
        end += change.len() + 1;
        at < end
    });
    found.or(changes.last()).cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[track_caller]
    fn check(settings: Value, changes: &[&str], expected: Value) {
        let changes: Vec<String> = changes.iter().map(|change| (*change).to_owned()).collect();
        let changed = change_settings(serde_json::from_value(settings).unwrap(), &changes);
        let shown = changed.map(|settings| serde_json::to_value(settings).unwrap());
        assert_eq!(
            shown.unwrap_or_else(|error| error.to_string().into()),
            expected
        );
    }

    #[test]
    fn instructions_change_the_settings_as_in_a_dockerfile() {
        check(
            json!({}),
            &[
                "CMD [\"sh\", \"-c\", \"x\"]",
                "entrypoint run me",
                "EXPOSE 80-81 53/udp",
                "USER 1:1",
            ],
            json!({ "Cmd": ["sh", "-c", "x"], "Entrypoint": ["/bin/sh", "-c", "run me"],
                "ExposedPorts": { "80/tcp": {}, "81/tcp": {}, "53/udp": {} }, "User": "1:1" }),
        );
        check(
            json!({ "Env": ["A=0", "C=3"], "WorkingDir": "/a", "Cmd": ["old"] }),
            &[
                "ENV A=1 B=\"x $C\"",
                "ENV A all the rest",
                "WORKDIR b",
                "ENTRYPOINT [\"new\"]",
            ],
            json!({ "Env": ["A=all the rest", "C=3", "B=x 3"], "WorkingDir": "/a/b", "Entrypoint": ["new"] }),
        );
        check(
            json!({ "OnBuild": ["RUN a"] }),
            &[
                "LABEL a='b c'",
                "VOLUME [\"/a b\"]",
                "HEALTHCHECK --interval=5s --retries=2 CMD curl x",
                "ONBUILD RUN make",
            ],
            json!({ "Labels": { "a": "b c" }, "Volumes": { "/a b": {} }, "OnBuild": ["RUN a", "RUN make"],
                "Healthcheck": { "Test": ["CMD-SHELL", "curl x"], "Interval": 5_000_000_000_u64, "Retries": 2 } }),
        );
    }

    #[test]
    fn the_instruction_that_cannot_be_applied_is_named() {
        let allowed = "only CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD, STOPSIGNAL, USER, VOLUME, WORKDIR are supported";
        for (change, reason) in [
            ("RUN x", allowed),
            ("FROM x", allowed),
            (
                "HEALTHCHECK foo x",
                "Unknown type \"FOO\" in HEALTHCHECK (try CMD)",
            ),
            ("EXPOSE x", "invalid containerPort: x"),
        ] {
            let expected = format!("`{change}` cannot be applied to an image: {reason}");
            check(json!({}), &["USER a", change, "USER b"], expected.into());
        }
    }
}
