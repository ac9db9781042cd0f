//! Dockerfiles, and the same bytes as a `.dockerignore` file.
//!
//! - Planning ends, with a graph in proportion to the file or with problems that can be rendered.
//! - A directory is skipped only if everything in it is excluded.

use std::collections::BTreeMap;

use wharfie_dockerfile::ignore::Patterns;
use wharfie_dockerfile::image::ImageDocument;
use wharfie_dockerfile::plan::{BaseImage, BuildOptions, Planned, plan};
use wharfie_dockerfile::{Dockerfile, diagnostics};
use wharfie_syntax::diagnostic::{Color, render_all};

use super::{Target, repository_files, texts};

pub(super) const TARGET: Target = Target {
    name: "dockerfile",
    check,
    seeds,
    words: WORDS,
    mutants: 800,
    ..Target::DEFAULT
};

#[rustfmt::skip]
const WORDS: &[&str] = &[
    "FROM a", "FROM scratch AS s", "FROM s", "FROM --platform=$BUILDPLATFORM ${A:-b} AS c", "ARG A=1 B",
    "ENV A=$A B=\"${A/x/y}\" C=${A##*/}", "ENV A b c", "RUN x && \\", "  y", "RUN <<A <<-\"B\"", "A", "\tB",
    "RUN --mount=type=cache,target=/c,from=s --mount=type=secret,id=x,env=Y z", "RUN [\"a\", \"b\"]",
    "COPY --from=0 --chown=a:b --chmod=u+x a* /b/", "COPY --from=s --parents --exclude=**/x . $A", "COPY <<E /f", "E",
    "ADD --checksum=sha256:0 http://h/x.git#a:b /x", "WORKDIR ../$A", "USER $A:0", "EXPOSE 80-90/udp $A",
    "VOLUME [\"/a\"] /b", "CMD ['a']", "ENTRYPOINT []", "HEALTHCHECK --interval=1s CMD x", "ONBUILD RUN x",
    "SHELL [\"sh\"]", "STOPSIGNAL 9", "LABEL a=b 'c d'=e", "MAINTAINER x", "# escape=`", "# check=skip=all;error=true",
    "#", "${", "<<", "\\", "\"", "'", "ä\u{feff}", "\r",
];

fn seeds() -> Vec<Vec<u8>> {
    let with_instruction = |word: &&str| {
        let heredocs = match word.matches("<<").count() {
            0 => "",
            1 => "E",
            _ => "A\n\tB",
        };
        format!("FROM scratch AS s\nFROM a\nARG A=1\n{word}\n{heredocs}\n").into_bytes()
    };
    let mut seeds = repository_files("Dockerfile");
    seeds.extend(WORDS.iter().map(with_instruction));
    seeds.extend(texts(&["a\n!a/b*\n**/[b-c]\n!/a/?/c"]));
    seeds
}

fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    check_plan(&text);
    if let Ok(patterns) = Patterns::parse(&text) {
        for (directory, file) in [("a", "a/b"), ("a", "a/b/c"), ("a/b", "a/b/c")] {
            let is_skipped = patterns.excludes(directory) && !patterns.may_bring_back(directory);
            assert!(!is_skipped || patterns.excludes(file), "{file} is lost");
        }
    }
}

/// Plans a build with blank base images, as far as possible.
fn check_plan(text: &str) {
    let file = Dockerfile::parse("Dockerfile", text);
    render_all(&diagnostics(&file, &file.problems), Color::Plain);
    let mut images = BTreeMap::new();
    for _ in 0..=text.len() {
        match plan(&file, &BuildOptions::default(), &images) {
            Ok(Planned::NeedsImages(missing)) => images.extend(missing.into_iter().map(|wanted| {
                let id = wanted.reference.clone();
                (
                    wanted,
                    BaseImage {
                        id,
                        document: ImageDocument::default(),
                    },
                )
            })),
            Ok(Planned::Ready(ready)) => {
                assert!(
                    ready.graph.node_count() <= text.len(),
                    "a graph larger than the file"
                );
                return;
            }
            Err(problems) => {
                assert!(!problems.is_empty(), "refused without a reason");
                render_all(&diagnostics(&file, &problems), Color::Plain);
                return;
            }
        }
    }
    panic!("the same images are asked for again and again");
}
