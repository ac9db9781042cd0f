//! `--call` and `--check`: analyze a Dockerfile without building it.

use std::process::ExitCode;

use wharfie_build_input::BuildRequest;
use wharfie_dockerfile::subrequest::Subrequest;
use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;

use crate::error::CliError;

/// A parsed `--call` value, such as `check,format=json,ignorestatus=true`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    subrequest: Subrequest,
    is_json: bool,
    /// Whether the command succeeds even if there are findings.
    ignores_status: bool,
}

impl Call {
    pub const CHECK: Self = Self {
        subrequest: Subrequest::Check,
        is_json: false,
        ignores_status: false,
    };

    /// Parses the value of `--call`. Returns `None` for `build`, which is a normal build.
    pub fn parse(text: &str) -> Result<Option<Self>, String> {
        let mut call = Self::CHECK;
        let mut fields = text.split(',');
        let name = fields.next().unwrap_or_default();
        for field in fields {
            match field.split_once('=') {
                Some(("format", format @ ("json" | "text"))) => call.is_json = format == "json",
                Some(("ignorestatus", value @ ("true" | "false" | "1" | "0"))) => {
                    call.ignores_status = matches!(value, "true" | "1");
                }
                _ => {
                    return Err(format!(
                        "invalid field '{field}' in --call={text}: use format=json or ignorestatus=true"
                    ));
                }
            }
        }
        if matches!(name, "" | "build") {
            return Ok(None);
        }
        call.subrequest = Subrequest::parse(name).ok_or_else(|| {
            format!("invalid method '{name}' in --call: use build, check, outline or targets")
        })?;
        Ok(Some(call))
    }

    /// Prints the result. The command fails if the checks report findings.
    pub fn run(self, request: &BuildRequest, color: Color) -> Result<ExitCode, CliError> {
        let answered = wharfie_build_input::answer(request, self.subrequest, color);
        let answer = answered.map_err(|error| {
            output::note(error.detail());
            CliError::new(error.to_string())
        })?;
        if self.is_json {
            output::line(&answer.json);
        } else {
            output::result(&answer.text);
        }
        let is_good = answer.status == 0 || self.ignores_status;
        Ok(if is_good {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_parsed_as_in_buildx() {
        let outline = Call {
            subrequest: Subrequest::Outline,
            is_json: true,
            ignores_status: false,
        };
        assert_eq!(Call::parse("outline,format=json"), Ok(Some(outline)));
        assert_eq!(Call::parse("lint"), Ok(Some(Call::CHECK)));
        assert_eq!(Call::parse("build"), Ok(None));
        for wrong in ["outlin", "check,format=xml", "check,json"] {
            assert!(Call::parse(wrong).is_err(), "{wrong}");
        }
    }
}
