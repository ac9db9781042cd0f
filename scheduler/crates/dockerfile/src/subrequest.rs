//! Queries about a Dockerfile that need no build: `--call=outline`, `targets` and `check`.
//!
//! ```text
//! Dockerfile ─► plan with unknown images ─► parameters, stages or findings ─► JSON, text
//! ```
//!
//! The JSON matches BuildKit's subrequests, which buildx prints. Source: moby/buildkit,
//! `frontend/subrequests`.

mod documents;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use wharfie_model::sorted_json;
use wharfie_syntax::diagnostic::Color;
use wharfie_syntax::diagnostic::render_all;
use wharfie_syntax::source_url::SourceUrl;

use self::documents::{
    Arg, BuildError, Findings, Location, Mount, Outline, Source, Target, Targets, Warning,
};
use super::plan::{
    BaseImage, BuildOptions, ImageRequest, Operation, Parameter, ParameterKind, Plan, Planned,
    blank_image, plan,
};
use super::problem::{Check, Problem};
use super::{Dockerfile, diagnostics};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subrequest {
    /// The build arguments, secrets and SSH agents that a target uses.
    Outline,
    /// The stages.
    Targets,
    /// The findings of the checks.
    Check,
}

/// The response to a [`Subrequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub json: String,
    pub text: String,
    /// 1 if the checks produced findings.
    pub status: u8,
}

impl Subrequest {
    /// Parses `outline`, `targets`, `check` or its old name `lint`.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "outline" => Some(Self::Outline),
            "targets" => Some(Self::Targets),
            "check" | "lint" => Some(Self::Check),
            _ => None,
        }
    }

    /// # Errors
    ///
    /// Returns the errors of a file that cannot be planned. The checks report them in their
    /// response instead.
    pub fn answer(
        self,
        file: &Dockerfile,
        options: &BuildOptions,
        color: Color,
    ) -> Result<Answer, Vec<Problem>> {
        let (value, text, status) = match self {
            Self::Outline => outline(file, options)?,
            Self::Targets => targets(file)?,
            Self::Check => check(file, options, color),
        };
        Ok(Answer {
            json: format!("{value:#}"),
            text,
            status,
        })
    }
}

/// Returns the images that a build needs, unless one image's variables determine the others.
pub fn base_images(file: &Dockerfile, options: &BuildOptions) -> BTreeSet<String> {
    let mut images = BTreeMap::new();
    // An error in the file is reported by the build.
    let _ = plan_on(file, options, &mut images);
    images.into_keys().map(|image| image.reference).collect()
}

/// Returns the URLs that `ADD` fetches in a build, unless a base image's variables determine them.
pub fn source_urls(file: &Dockerfile, options: &BuildOptions) -> Vec<SourceUrl> {
    // An error in the file is reported by the build.
    let Ok(plan) = plan_alone(file, options) else {
        return Vec::new();
    };
    let steps = plan.graph.node_weights();
    let urls = steps.filter_map(|step| match &step.operation {
        Operation::Fetch { url, .. } => Some(url),
        Operation::Git(source) => Some(&source.url),
        _ => None,
    });
    urls.cloned().collect()
}

fn plan_alone(file: &Dockerfile, options: &BuildOptions) -> Result<Plan, Vec<Problem>> {
    plan_on(file, options, &mut BTreeMap::new())
}

/// Plans a build using a blank placeholder for every base image. The placeholders are added to
/// `images`.
fn plan_on(
    file: &Dockerfile,
    options: &BuildOptions,
    images: &mut BTreeMap<ImageRequest, BaseImage>,
) -> Result<Plan, Vec<Problem>> {
    loop {
        match plan(file, options, images)? {
            Planned::Ready(plan) => return Ok(*plan),
            Planned::NeedsImages(missing) => images.extend(missing.into_iter().map(blank_image)),
        }
    }
}

fn outline(file: &Dockerfile, options: &BuildOptions) -> Result<(Value, String, u8), Vec<Problem>> {
    let plan = plan_alone(file, options)?;
    let stage = file.stages.get(plan.target);
    let name = stage.and_then(|stage| stage.from.name.as_ref());
    let name = name.map_or("", |name| name.text.as_str());
    let description =
        stage.map_or_else(String::new, |stage| stage.instruction.description_of(name));
    let parameters = distinct(&plan.parameters);
    let of = |kind| {
        let all = parameters.iter().filter(move |found| found.kind == kind);
        all.copied().collect::<Vec<&Parameter>>()
    };
    let (args, secrets, ssh) = (
        of(ParameterKind::Arg),
        of(ParameterKind::Secret),
        of(ParameterKind::Ssh),
    );
    let listed_args = args.iter().map(|arg| Arg {
        name: &arg.name,
        description: &arg.description,
        value: &arg.value,
        location: location(file, &arg.range),
    });
    let value = sorted_json::to_value(&Outline {
        name,
        description: &description,
        args: listed_args.collect(),
        secrets: mounts(file, &secrets),
        ssh: mounts(file, &ssh),
        sources: vec![STANDARD.encode(&file.text)],
    });

    let mut text = String::new();
    if !name.is_empty() {
        let mut rows = vec![["TARGET:", name]];
        rows.extend((!description.is_empty()).then_some(["DESCRIPTION:", description.as_str()]));
        text += &format!("{}\n", columns(1, &rows));
    }
    if !args.is_empty() {
        let header = ["BUILD ARG", "VALUE", "DESCRIPTION"];
        let row =
            |arg: &&'_ Parameter| [arg.name.clone(), arg.value.clone(), arg.description.clone()];
        text += &format!("{}\n", table(header, args.iter().map(row)));
    }
    for (title, mounts) in [("SECRET", secrets), ("SSH", ssh)] {
        if !mounts.is_empty() {
            let required = |mount: &Parameter| if mount.required { "true" } else { "" }.to_owned();
            let row = |mount: &&Parameter| [mount.name.clone(), required(mount)];
            text += &format!("{}\n", table([title, "REQUIRED"], mounts.iter().map(row)));
        }
    }
    Ok((value, text, 0))
}

fn mounts<'a>(file: &Dockerfile, parameters: &[&'a Parameter]) -> Vec<Mount<'a>> {
    let mounts = parameters.iter().map(|mount| Mount {
        name: &mount.name,
        required: mount.required,
        location: location(file, &mount.range),
    });
    mounts.collect()
}

/// Deduplicates parameters and returns them in file order. The target's parameter takes precedence,
/// since it was planned last.
fn distinct(parameters: &[Parameter]) -> Vec<&Parameter> {
    let mut distinct: Vec<&Parameter> = Vec::new();
    for parameter in parameters.iter().rev() {
        let is_same =
            |known: &&Parameter| (known.kind, &known.name) == (parameter.kind, &parameter.name);
        if !distinct.iter().any(is_same) {
            distinct.push(parameter);
        }
    }
    distinct.sort_by_key(|parameter| parameter.range.start);
    distinct
}

fn targets(file: &Dockerfile) -> Result<(Value, String, u8), Vec<Problem>> {
    if file.has_errors() {
        let errors = file
            .problems
            .iter()
            .filter(|problem| problem.check.is_none());
        return Err(errors.cloned().collect());
    }
    let last = file.stages.len().saturating_sub(1);
    let (mut all, mut rows) = (Vec::new(), Vec::new());
    for (number, stage) in file.stages.iter().enumerate() {
        let name = stage
            .from
            .name
            .as_ref()
            .map_or("", |name| name.text.as_str());
        let description = stage.instruction.description_of(name);
        let platform = stage.from.platform.as_ref();
        all.push(Target {
            name,
            default: number == last,
            description: description.clone(),
            base: &stage.from.image.text,
            platform: platform.map_or("", |platform| &platform.text),
            location: location(file, &stage.instruction.range),
        });
        let shown = match (name, number == last) {
            ("", true) => "(default)".to_owned(),
            (name, true) => format!("{name} (default)"),
            (name, false) => name.to_owned(),
        };
        rows.push([shown, description]);
    }
    let value = sorted_json::to_value(&Targets {
        targets: all,
        sources: vec![STANDARD.encode(&file.text)],
    });
    let text = columns(1, &with_header(["TARGET", "DESCRIPTION"], rows));
    Ok((value, text, 0))
}

fn check(file: &Dockerfile, options: &BuildOptions, color: Color) -> (Value, String, u8) {
    let (problems, errors) = match plan_alone(file, options) {
        Ok(plan) => (plan.findings, Vec::new()),
        Err(errors) => (file.problems.clone(), errors),
    };
    let findings = problems.into_iter().filter(|problem| {
        // A variable that is not a misspelling may be set by the base image.
        let may_be_set = problem.check == Some(Check::UndefinedVar) && problem.suggestion.is_none();
        problem.check.is_some() && !may_be_set
    });
    let (mut findings, _) = file.select_findings(findings.collect());
    findings.sort_by_key(|finding| (finding.range.start, finding.check));
    findings.dedup();
    let warning = |problem: &Problem| {
        let check = problem.check?;
        Some(Warning {
            rule_name: check.name(),
            url: check.url(),
            detail: problem.message(),
            location: location(file, &problem.range),
        })
    };
    let warnings: Vec<Warning> = findings.iter().filter_map(warning).collect();
    let count = warnings.len();
    let first_error = errors.iter().min_by_key(|error| error.range.start);
    let value = sorted_json::to_value(&Findings {
        warnings,
        sources: vec![Source {
            filename: file.path.display().to_string(),
            language: "Dockerfile",
            data: STANDARD.encode(&file.text),
        }],
        build_error: first_error.map(|error| BuildError {
            message: error.message(),
            location: location(file, &error.range),
        }),
    });
    let summary = match count {
        _ if !errors.is_empty() => String::new(),
        0 => "Check complete, no warnings found.\n".to_owned(),
        1 => "Check complete, 1 warning has been found!\n\n".to_owned(),
        count => format!("Check complete, {count} warnings have been found!\n\n"),
    };
    let status = u8::from(count > 0 || !errors.is_empty());
    let mut text = summary;
    for finding in &findings {
        if let Some(check) = finding.check {
            text += &format!("WARNING: {} - {}\n", check.name(), check.url());
        }
        text += &render_all(&diagnostics(file, std::slice::from_ref(finding)), color);
    }
    text += &render_all(&diagnostics(file, &errors), color);
    (value, text, status)
}

fn location(file: &Dockerfile, range: &Range<usize>) -> Location {
    let (first, last) = file.lines(range);
    Location::new(first, last)
}

fn with_header<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Vec<[String; N]> {
    std::iter::once(header.map(str::to_owned))
        .chain(rows)
        .collect()
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    columns(3, &with_header(header, rows))
}

/// Pads all columns but the last with this number of spaces.
fn columns<const N: usize>(padding: usize, rows: &[[impl AsRef<str>; N]]) -> String {
    let length = |text: &str| text.chars().count();
    let mut lines = String::new();
    for row in rows {
        for (number, cell) in row.iter().enumerate() {
            let cell = cell.as_ref();
            lines += cell;
            if number + 1 < N {
                let cells = rows.iter().filter_map(|row| row.get(number));
                let widest = cells.map(|cell| length(cell.as_ref())).max().unwrap_or(0);
                lines.extend(std::iter::repeat_n(' ', widest + padding - length(cell)));
            }
        }
        lines.push('\n');
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
ARG unused=1
# tag of the base
ARG tag=1.0
FROM scratch AS other
ARG other
# app compiles all
FROM base:$tag AS app
# DEBUG switches symbols on
ARG DEBUG=no
RUN --mount=type=secret,id=key,required --mount=type=ssh make $HOEM
FROM app
CMD run
";

    fn answer(request: Subrequest, text: &str, target: Option<&str>) -> String {
        let file = Dockerfile::parse("Dockerfile", text);
        let options = BuildOptions {
            target: target.map(str::to_owned),
            args: BTreeMap::from([("DEBUG".to_owned(), "yes".to_owned())]),
            ..BuildOptions::default()
        };
        match request.answer(&file, &options, Color::Plain) {
            Ok(answer) => {
                assert!(answer.json.starts_with('{'));
                answer.text
            }
            Err(problems) => format!("{problems:?}"),
        }
    }

    #[test]
    fn an_outline_lists_what_the_target_uses() {
        let text = answer(Subrequest::Outline, FILE, Some("app"));
        insta::assert_snapshot!(text, @r"
        TARGET:      app
        DESCRIPTION: compiles all

        BUILD ARG   VALUE   DESCRIPTION
        tag         1.0     of the base
        DEBUG       yes     switches symbols on

        SECRET   REQUIRED
        key      true

        SSH       REQUIRED
        default   
        ");
    }

    #[test]
    fn targets_are_listed_with_their_comments() {
        let text = answer(Subrequest::Targets, FILE, None);
        insta::assert_snapshot!(text, @r"
        TARGET    DESCRIPTION
        other     
        app       compiles all
        (default) 
        ");
    }

    #[test]
    fn checks_do_not_depend_on_base_images() {
        let text = "FROM a\nENV HOME=/\nRUN true\nWORKDIR $HOEM/$OF_BASE\nCMD run\n";
        let shown = answer(Subrequest::Check, text, None);
        assert!(
            shown.starts_with("Check complete, 2 warnings have been found!"),
            "{shown}"
        );
        assert!(
            shown.contains("JSONArgsRecommended - https") && !shown.contains("OF_BASE'"),
            "{shown}"
        );
        let fine = answer(Subrequest::Check, "FROM a\nCMD [\"run\"]\n", None);
        assert_eq!(fine, "Check complete, no warnings found.\n");
        let broken = answer(Subrequest::Check, "FROM a\nRUNN x\n", None);
        assert!(broken.contains("unknown instruction: RUNN"), "{broken}");
    }

    #[track_caller]
    fn check_json(request: Subrequest, text: &str, expected: &str) {
        let file = Dockerfile::parse("Dockerfile", text);
        let answer = request.answer(&file, &BuildOptions::default(), Color::Plain);
        let json: String = answer.unwrap().json.lines().map(str::trim).collect();
        assert_eq!(json.replace("\": ", "\":"), expected);
    }

    #[test]
    fn the_json_has_buildkits_keys_and_omits_empty_fields() {
        let text = "FROM a AS app\nARG X=1\nRUN --mount=type=secret,id=key,required true\n";
        let outline = concat!(
            r#"{"args":[{"location":{"ranges":[{"end":{"line":2},"start":{"line":2}}]},"name":"X","#,
            r#""value":"1"}],"name":"app","secrets":[{"location":{"ranges":[{"end":{"line":3},"#,
            r#""start":{"line":3}}]},"name":"key","required":true}],"#,
            r#""sources":["RlJPTSBhIEFTIGFwcApBUkcgWD0xClJVTiAtLW1vdW50PXR5cGU9c2VjcmV0LGlkPWtleSxyZXF1aXJlZCB0cnVlCg=="]}"#,
        );
        check_json(Subrequest::Outline, text, outline);
        let targets = concat!(
            r#"{"sources":["RlJPTSBhIEFTIGFwcApBUkcgWD0xClJVTiAtLW1vdW50PXR5cGU9c2VjcmV0LGlkPWtleSxyZXF1aXJlZCB0cnVlCg=="],"#,
            r#""targets":[{"base":"a","default":true,"location":{"ranges":[{"end":{"line":1},"#,
            r#""start":{"line":1}}]},"name":"app"}]}"#,
        );
        check_json(Subrequest::Targets, text, targets);
        let findings = concat!(
            r#"{"sources":[{"data":"RlJPTSBhCg==","filename":"Dockerfile","language":"Dockerfile"}],"#,
            r#""warnings":[]}"#,
        );
        check_json(Subrequest::Check, "FROM a\n", findings);
    }
}
