mod laws;

use std::collections::BTreeMap;

use super::*;
use crate::image::{ImageDocument, ImageSettings, RootFs};
use crate::plan::{BaseImage, BuildOptions, BuildPlatform, Operation, Plan, Planned, plan};

fn options() -> BuildOptions {
    let platform = BuildPlatform::parse("linux/amd64", &BuildPlatform::default()).unwrap();
    BuildOptions {
        platform: platform.clone(),
        build_platform: platform,
        ..BuildOptions::default()
    }
}

/// Plans a build in which every base image exists.
fn planned(text: &str, options: &BuildOptions) -> Result<Plan, Vec<Problem>> {
    let file = Dockerfile::parse("Dockerfile", text);
    let mut images = BTreeMap::new();
    loop {
        match plan(&file, options, &images)? {
            Planned::Ready(plan) => return Ok(*plan),
            Planned::NeedsImages(missing) => {
                for request in missing {
                    let settings = ImageSettings {
                        env: vec!["PATH=/bin".into()],
                        cmd: Some(vec!["sh".into()]),
                        on_build: if request.reference == "trigger" {
                            vec!["RUN $WHO x".into()]
                        } else {
                            Vec::new()
                        },
                        ..ImageSettings::default()
                    };
                    let document = ImageDocument {
                        os: "linux".into(),
                        config: settings,
                        rootfs: RootFs {
                            kind: "layers".into(),
                            diff_ids: vec!["sha256:0".into()],
                        },
                        ..ImageDocument::default()
                    };
                    let id = format!("id of {}", request.reference);
                    images.insert(request, BaseImage { id, document });
                }
            }
        }
    }
}

/// Checks the config and the history of a build.
#[track_caller]
fn check(text: &str, expected: &str) {
    check_with(text, &options(), expected);
}

#[track_caller]
fn check_with(text: &str, options: &BuildOptions, expected: &str) {
    let shown = match planned(text, options) {
        Ok(plan) => {
            let config = serde_json::to_string(&plan.image.config).unwrap();
            let history = plan.history.iter().map(|entry| {
                let layer = if entry.step.is_some() { "+" } else { " " };
                format!("{layer} {}", entry.created_by)
            });
            std::iter::once(config)
                .chain(history)
                .collect::<Vec<_>>()
                .join("\n")
        }
        Err(problems) => messages(&problems),
    };
    assert_eq!(shown, expected.trim(), "{text}");
}

fn messages(problems: &[Problem]) -> String {
    problems
        .iter()
        .map(Problem::message)
        .collect::<Vec<_>>()
        .join("\n")
}

fn titles(text: &str) -> Vec<String> {
    let plan = planned(text, &options()).unwrap();
    plan.graph
        .node_weights()
        .map(|step| step.title.clone())
        .collect()
}

#[test]
fn settings_and_history_match_buildkit() {
    check(
        "FROM a\nARG X=1 U\nENV A=$X B=\"two words\"\nRUN make\nCOPY --chown=5:6 f /f\nWORKDIR /w\nWORKDIR v\nLABEL k=v\nUSER 5:6\nEXPOSE 80 53/udp\nVOLUME /a /b\nSTOPSIGNAL 9\nCMD x y\n",
        r#"
{"User":"5:6","ExposedPorts":{"53/udp":{},"80/tcp":{}},"Env":["PATH=/bin","A=1","B=two words"],"Cmd":["/bin/sh","-c","x y"],"Volumes":{"/a":{},"/b":{}},"WorkingDir":"/w/v","Labels":{"k":"v"},"StopSignal":"9","ArgsEscaped":true}
  ARG X=1 U
  ENV A=1 B=two words
+ RUN |2 X=1 U= /bin/sh -c make # buildkit
+ COPY --chown=5:6 f /f # buildkit
+ WORKDIR /w
+ WORKDIR /w/v
  LABEL k=v
  USER 5:6
  EXPOSE [53/udp 80/tcp]
  VOLUME [/a /b]
  STOPSIGNAL 9
  CMD ["/bin/sh" "-c" "x y"]
"#,
    );
}

#[test]
fn the_last_of_env_and_arg_wins() {
    let env = |text: &str| {
        let plan = planned(text, &options()).unwrap();
        let last = plan.graph.node_weights().last().unwrap().operation.clone();
        let Operation::Run(run) = last else {
            panic!("{last:?}")
        };
        run.env.join(" ")
    };
    assert_eq!(
        env("FROM a\nENV A=env\nARG A=arg\nRUN x"),
        "PATH=/bin A=arg"
    );
    assert_eq!(
        env("FROM a\nARG A=arg\nENV A=env\nRUN x"),
        "PATH=/bin A=env"
    );
    assert_eq!(
        env("FROM a AS b\nARG A=arg\nFROM b\nRUN x"),
        "A=arg PATH=/bin"
    );
    assert_eq!(
        env("FROM a AS b\nENV A=env\nARG A=arg\nFROM b\nRUN x"),
        "PATH=/bin A=env"
    );
    assert_eq!(
        env("ARG V=1\nFROM a\nARG V\nARG TARGETARCH\nRUN x"),
        "PATH=/bin V=1 TARGETARCH=amd64"
    );
}

#[test]
fn an_entrypoint_clears_the_command_of_the_base() {
    let config = |text: &str| {
        let config = planned(text, &options()).unwrap().image.config;
        format!(
            "{:?} {:?}",
            config.entrypoint.unwrap_or_default(),
            config.cmd.unwrap_or_default()
        )
    };
    assert_eq!(config("FROM a\nENTRYPOINT [\"e\"]"), r#"["e"] []"#);
    assert_eq!(
        config("FROM a\nCMD [\"c\"]\nENTRYPOINT [\"e\"]"),
        r#"["e"] ["c"]"#
    );
    assert_eq!(
        config("FROM a AS b\nCMD [\"c\"]\nFROM b\nENTRYPOINT [\"e\"]"),
        r#"["e"] []"#
    );
}

#[test]
fn only_needed_stages_are_planned() {
    let text =
        "FROM a AS one\nRUN 1\nFROM nosuch AS two\nRUN 2\nFROM scratch\nCOPY --from=one /x /y\n";
    assert_eq!(
        titles(text),
        [
            "[one 1/2] FROM a",
            "[one 2/2] RUN 1",
            "[stage-2 1/1] COPY --from=one /x /y"
        ]
    );
    let target = BuildOptions {
        target: Some("one".into()),
        ..options()
    };
    let plan = planned(text, &target).unwrap();
    assert_eq!(plan.graph.node_count(), 2);
}

#[test]
fn an_empty_stage_has_no_files() {
    let text = "FROM scratch AS e\nFROM a\nRUN --mount=from=e,target=/x y\nCOPY --from=e / /";
    assert_eq!(titles(text)[1], "[internal] empty stage");
}

#[test]
fn heredocs_are_scripts_or_input() {
    let run = |text: &str| {
        let plan = planned(text, &options()).unwrap();
        let Operation::Run(run) = plan.graph.node_weights().last().unwrap().operation.clone()
        else {
            panic!("no RUN")
        };
        (run.args.join("|"), run.script)
    };
    assert_eq!(
        run("FROM a\nRUN <<EOF\na\nb\nEOF"),
        ("/bin/sh|-c|a\nb\n".into(), None)
    );
    assert_eq!(
        run("FROM a\nRUN cat <<EOF >/x\na\nEOF"),
        ("/bin/sh|-c|cat <<EOF >/x\na\nEOF".into(), None)
    );
    let (args, script) = run("FROM a\nRUN <<EOF\n#!/usr/bin/env python3\nEOF");
    assert_eq!(args, "/bin/sh|-c|/dev/pipes/EOF");
    assert_eq!(script.unwrap().1, "#!/usr/bin/env python3\n");
}

#[test]
fn triggers_of_the_base_run_first() {
    assert_eq!(
        titles("FROM trigger\nRUN y")[1..],
        ["[2/3] ONBUILD RUN $WHO x", "[3/3] RUN y"]
    );
}

#[test]
fn all_errors_are_reported_at_once() {
    let text = "FROM a\nRUNN x\nCOPY --frm=b x y\nCOPY x\nENV A\nHEALTHCHECK --interval=x CMD y\nSHELL sh\n";
    let file = Dockerfile::parse("Dockerfile", text);
    assert_eq!(
        messages(&file.problems),
        "unknown instruction: RUNN (did you mean RUN?)\n\
         unknown flag: --frm (did you mean from?)\n\
         COPY requires at least two arguments, but only one was provided. Destination could not be determined\n\
         ENV must have two arguments\n\
         invalid duration \"x\"\n\
         SHELL requires the arguments to be in JSON form"
    );
}

#[test]
fn syntax_errors_neither_hide_nor_cause_other_errors() {
    let text = "FROM a\nSTOPSIGNAL FOO\nARGG SIGNAL=TERM\nSTOPSIGNAL x$SIGNAL\nRUN --mount=type=foo true\n";
    assert_eq!(
        messages(&planned(text, &options()).unwrap_err()),
        "invalid signal: FOO\nunknown instruction: ARGG (did you mean ARG?)\nunsupported mount type \"foo\""
    );
}

#[test]
fn an_error_in_from_is_the_only_one_reported() {
    for first in ["FROM a AS b c", "FORM a"] {
        let text = format!("{first}\nRUN true\nFROM a\nCOPY --from=0 x /\n");
        let errors = planned(&text, &options()).unwrap_err();
        assert_eq!(errors.len(), 1, "{}", messages(&errors));
    }
}

#[test]
fn problems_in_needed_stages_are_errors() {
    for (text, expected) in [
        (
            "FROM a\nCOPY --from=b x /\nFROM a AS b\nCOPY --from=0 x /",
            "cannot copy from stage \"b\", it needs to be defined before the current stage",
        ),
        (
            "FROM a AS b\nCOPY --from=b x /",
            "circular dependency detected on stage: b",
        ),
        ("FROM $X", "base name ($X) should not be blank"),
        ("FROM a\nSTOPSIGNAL SIGFOO", "invalid signal: SIGFOO"),
        (
            "FROM a\nRUN --mount=type=cach,target=/x y",
            "unsupported mount type \"cach\" (did you mean cache?)",
        ),
        (
            "FROM a\nCOPY --from=$X x /",
            "variable expansion is not supported for --from, define a new stage with FROM using ARG from global scope as a workaround",
        ),
        ("", "the Dockerfile cannot be empty"),
        ("ARG A", "no build stage in current context"),
    ] {
        assert_eq!(
            messages(&planned(text, &options()).unwrap_err()),
            expected,
            "{text}"
        );
    }
}

/// Patterns from public Dockerfiles, with BuildKit's result: the history without the base, or the
/// error.
#[test]
fn details_match_buildkit() {
    let mut wrong = String::new();
    for (text, expected) in [
        (
            "WORKDIR x/\nWORKDIR ../y\nWORKDIR /z/../q\nWORKDIR $X",
            "WORKDIR /x|WORKDIR /y|WORKDIR /z/../q|WORKDIR /q",
        ),
        (
            "ARG A=1\nENV A=2\nARG A\nRUN x",
            "ARG A=1|ENV A=2|ARG A|RUN |1 A=2 /bin/sh -c x # buildkit",
        ),
        (
            "EXPOSE 80/ 53/udp 53 0",
            "EXPOSE [0/tcp 53/tcp 53/udp 80/tcp]",
        ),
        ("EXPOSE [\"80\"]", "invalid containerPort: [80]"),
        ("VOLUME [\" /a \"]", "VOLUME [/a]"),
        (
            "RUN cat << E\nx\nE",
            "RUN /bin/sh -c cat << E\nx\nE # buildkit",
        ),
        (
            "RUN cat <<-E\n\tx\n\tE",
            "RUN /bin/sh -c cat <<-E\n\tx\nE # buildkit",
        ),
        ("COPY <<-\"E\" /x\n\ty\nE", "COPY <<E /x # buildkit"),
        (
            "COPY x <<E\ny\nE",
            "COPY cannot accept a heredoc as a destination",
        ),
        ("ADD --chown=$X a b", "ADD a b # buildkit"),
        ("COPY --exclude=[a- x /x", "syntax error in pattern: [a-"),
        (
            "ADD --checksum=sha256:0 x /x",
            "checksum requires HTTP(S) or Git sources",
        ),
        ("COPY http://h/x /x", "source can't be a URL for COPY"),
        (
            "COPY https://h/x.git /x",
            "source can't be a git ref for COPY",
        ),
        (
            "CMD [\"a\", 1]",
            "when using JSON array syntax, arrays must be comprised of strings only",
        ),
        ("CMD [\"é\\u0007\\u200b'\"]", "CMD [\"é\\a\\u200b'\"]"),
        ("ENV a b  'c' \"d\"", "ENV a=b  c d"),
        (
            "HEALTHCHECK foo x",
            "Unknown type \"FOO\" in HEALTHCHECK (try CMD)",
        ),
        (
            "RUN --mount=type=tmpfs,target=/x,uid=1 x",
            "unexpected key 'uid' in mount of type tmpfs (did you mean uid?)",
        ),
        ("RUN --mount=type=cache x", "invalid mount target \"/\""),
        (
            "WORKDIR /w\nRUN --mount=from=b x",
            "WORKDIR /w|RUN /bin/sh -c x # buildkit",
        ),
        ("RUN", "RUN /bin/sh -c  # buildkit"),
    ] {
        let shown = match planned(&format!("FROM a\n{text}"), &options()) {
            Ok(plan) => {
                let history = plan.history.iter().map(|entry| entry.created_by.as_str());
                history.collect::<Vec<_>>().join("|")
            }
            Err(problems) => messages(&problems),
        };
        if shown != expected {
            wrong += &format!("{text:?}\n  gives    {shown:?}\n  and not {expected:?}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn step_titles_match_buildkit() {
    let check = |text: &str, expected: &[&str]| assert_eq!(titles(text), expected, "{text}");
    check(
        "FROM a AS b\nFROM b\nARG X=1\nRUN [ \"$X\" = '$X' ] $Y\nCOPY [\"a\", \"b$Y\"]\n",
        &[
            "[b 1/1] FROM a",
            "[stage-1 1/2] RUN [ \"1\" = '$X' ] $Y",
            "[internal] load build context",
            "[stage-1 2/2] COPY [a, b]",
        ],
    );
    check(
        "FROM a\nRUN --mount=type=secret,id=t,env=T x $T <<E\nE\nRUN <<E\none\ntwo\nE",
        &[
            "[stage-0 1/3] FROM a",
            "[stage-0 2/3] RUN --mount=type=secret,id=t,env=T x **** <<E",
            "[stage-0 3/3] RUN <<E (one...)",
        ],
    );
}

#[test]
fn finding_names_and_messages_match_buildkit() {
    let find = |text: &str| {
        let plan = planned(text, &options()).unwrap();
        let (findings, _) = Dockerfile::parse("Dockerfile", text).select_findings(plan.findings);
        let show =
            |problem: &Problem| format!("{}: {}", problem.check.unwrap().name(), problem.message());
        findings.iter().map(show).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(find("FROM a\nRUN x"), "");
    assert_eq!(
        find("FROM a\nENV PATH=$PAHT\nCMD x"),
        "UndefinedVar: Usage of undefined variable '$PAHT' (did you mean $PATH?)\n\
         JSONArgsRecommended: JSON arguments recommended for CMD to prevent unintended behavior related to OS signals"
    );
    assert_eq!(find("# check=skip=all\nFROM a\nCMD x"), "");
    assert_eq!(
        find(
            "FROM a\nSHELL [\"s\"]\nARG VERSION TOKEN_FILE\nRUN a \\\n\n\n b\nENV A=$VERSION\nCMD x"
        ),
        "NoEmptyContinuation: Empty continuation line"
    );
    assert_eq!(
        find(
            "ARG X\nFROM --platform=linux/arm64 a:$X AS b\nFROM --platform=$TARGETPLATFORM c\nCOPY --from=b x y\nWORKDIR x"
        ),
        "InvalidDefaultArgInFrom: Default value for ARG a:$X results in empty or invalid base image name\n\
         RedundantTargetPlatform: Setting platform to predefined $TARGETPLATFORM in FROM is redundant as this is the default behavior\n\
         FromPlatformFlagConstDisallowed: FROM --platform flag should not use constant value \"linux/arm64\"\n\
         WorkdirRelativePath: Relative workdir \"x\" can have unexpected results if the base image changes"
    );
}

#[test]
fn problems_are_shown_in_the_source() {
    let file = Dockerfile::parse("app/Dockerfile", "FROM a\nRUN x && \\\n  y\nRUNN z\n");
    let shown = wharfie_syntax::diagnostic::render_all(
        &diagnostics(&file, &file.problems),
        wharfie_syntax::diagnostic::Color::Plain,
    );
    insta::assert_snapshot!(shown, @"
    error: unknown instruction: RUNN
     --> app/Dockerfile:4:1
      |
    4 | RUNN z
      | ^^^^
      |
    help: did you mean `RUN`?
    ");
    assert_eq!(
        excerpt(&file, (2, 3)),
        "app/Dockerfile:2\n--------------------\n   1 |     FROM a\n   2 | >>> RUN x && \\\n   3 | >>>   y\n   4 |     RUNN z\n--------------------"
    );
}

#[test]
fn a_short_file_cannot_take_unlimited_memory() {
    let large = format!(
        "FROM scratch\nENV A=aaaaaaaa\n{}",
        "ENV A=$A$A\n".repeat(17)
    );
    let files = [
        format!("FROM scratch\nENV A=a\n{}", "ENV A=$A$A\n".repeat(40)),
        format!("ARG A=a\n{}FROM scratch", "ARG A=$A$A\n".repeat(40)),
        format!("{large}ENV B=${{A//a/$A}}"),
        format!("{large}{}", "RUN true\n".repeat(100)),
        format!("{large}COPY <<END /a\n{}\nEND", "$A".repeat(100)),
        format!("FROM scratch\n{}", "EXPOSE 1-65535\n".repeat(100)),
        format!("FROM scratch\n{}", "USER a\n".repeat(10_000)),
    ];
    assert!(planned(&large, &options()).is_ok());
    for text in files {
        let errors = planned(&text, &options()).unwrap_err();
        let titles: Vec<&str> = errors.iter().map(|error| error.title.as_str()).collect();
        let expected = "the instructions and their variables expand to more than 64 MiB";
        assert_eq!(titles, [expected], "{}", &text[text.len() - 30..]);
    }
}

#[test]
fn nesting_cannot_overflow_the_stack() {
    let nested = format!("FROM scratch\nENV A={}", "${B:-".repeat(10_000));
    let errors = planned(&nested, &options()).unwrap_err();
    assert!(
        errors[0]
            .title
            .ends_with("more than 50 substitutions are nested")
    );
    let wildcards = format!("FROM scratch\nENV A=${{PATH#{}}}", "*".repeat(60_000));
    assert!(planned(&wildcards, &options()).is_ok());
}
