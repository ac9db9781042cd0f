use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::expand::{Quotes, Variables};
use crate::ignore::{Patterns, matches_name};

/// Characters that are special in some context, and some that are not.
const LETTERS: &[char] = &[
    'a', 'b', 'é', '-', ']', '[', '^', '*', '?', '\\', '$', '{', '}', '"', '\'', '#', '%', ' ', '/',
];

fn text() -> impl Strategy<Value = String> {
    vec(select(LETTERS), 0..8).prop_map(String::from_iter)
}

/// Generates paths and patterns from a few names, so that they often match.
fn path() -> impl Strategy<Value = String> {
    vec(select(&["a", "b", "ab"][..]), 1..5).prop_map(|parts| parts.join("/"))
}

fn ignore_file() -> impl Strategy<Value = String> {
    let part = select(&["a", "b", "ab", "*", "**", "?", "a*", "[a]", ".."][..]);
    let line = (any::<bool>(), vec(part, 1..4));
    let line = line.prop_map(|(negated, parts)| {
        format!("{}{}", if negated { "!" } else { "" }, parts.join("/"))
    });
    vec(line, 0..5).prop_map(|lines| lines.join("\n"))
}

fn expand(text: &str) -> Result<String, String> {
    let lookup = |name: &str| (name == "v").then(|| "value".to_owned());
    Variables::new('\\', &lookup, &crate::budget::Budget::default()).expand(text, Quotes::Removed)
}

/// Returns the parts of the cache keys that the Dockerfile determines.
fn keys(lines: &[String], options: &BuildOptions) -> Vec<String> {
    let plan = planned(&lines.join("\n"), options).unwrap();
    let steps = plan.graph.node_weights();
    let of_instructions = steps.filter(|step| step.lines.is_some());
    let key = |step: &crate::plan::Step| serde_json::to_string(&step.operation).unwrap();
    of_instructions.map(key).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    /// Otherwise a file that a later line re-includes would be lost with its directory.
    #[test]
    fn skipped_directories_contain_only_ignored_files(
        lines in ignore_file(), directory in path(), below in path(),
    ) {
        let patterns = Patterns::parse(&lines).unwrap();
        let is_skipped = patterns.excludes(&directory) && !patterns.may_bring_back(&directory);
        let file = format!("{directory}/{below}");
        prop_assert!(!is_skipped || patterns.excludes(&file));
    }

    #[test]
    fn the_last_line_of_an_ignore_file_decides(lines in ignore_file(), path in path(), below in path()) {
        let (excluded, kept) = (format!("{lines}\n/{path}/"), format!("{lines}\n! ./{path}"));
        let (excluded, kept) = (Patterns::parse(&excluded).unwrap(), Patterns::parse(&kept).unwrap());
        let (patterns, file) = (Patterns::parse(&lines).unwrap(), format!("{path}/{below}"));
        prop_assert!(excluded.excludes(&path) && excluded.excludes(&file));
        prop_assert!(!kept.excludes(&path));
        // An exception carries over to the files of a directory only if that directory was excluded.
        prop_assert_eq!(kept.excludes(&file), patterns.excludes(&file) && !patterns.excludes(&path));
        prop_assert_eq!(Patterns::parse(&patterns.lines().join("\n")), Ok(patterns));
    }

    #[test]
    fn a_name_matches_itself_with_characters_replaced_by_wildcards(
        letters in vec((select(LETTERS), 0..4), 0..8),
    ) {
        let name: String = letters.iter().map(|(letter, _)| letter).collect();
        let pattern = |(letter, form): &(char, i32)| match form {
            0 => "?".to_owned(),
            1 => "*".to_owned(),
            2 => format!("[x\\{letter}]"),
            _ => format!("\\{letter}"),
        };
        let pattern: String = letters.iter().map(pattern).collect();
        prop_assert!(matches_name(&pattern, &name), "{pattern} {name}");
        let (pattern, name) = (pattern + "[^ ]", name + " ");
        prop_assert!(!matches_name(&pattern, &name));
    }

    #[test]
    fn escaped_strings_are_left_unchanged(text in text()) {
        let escaped: String = text.chars().flat_map(|letter| ['\\', letter]).collect();
        prop_assert_eq!(expand(&escaped), Ok(text.clone()));
        if !text.contains('\'') {
            prop_assert_eq!(expand(&format!("'{text}'")), Ok(text.clone()));
            prop_assert_eq!(expand(&format!("${{none:-'{text}'}}${{v+'{text}'}}")), Ok(text.repeat(2)));
        }
    }

    #[test]
    fn a_pattern_trims_a_prefix_or_suffix(pattern in vec(select(&["a", "l", "u", "*", "?", "v"][..]), 0..4)) {
        let of = |operator: &str| expand(&format!("${{v{operator}{}}}", pattern.concat())).unwrap();
        prop_assert!("value".starts_with(&of("%")));
        prop_assert!("value".ends_with(&of("#")));
        prop_assert!(of("%%").len() <= of("%").len() && of("##").len() <= of("#").len());
    }

    #[test]
    fn irrelevant_changes_keep_the_cache_key_of_a_step(
        steps in vec(select(&["RUN make all", "COPY f g /d/", "WORKDIR w", "ENV E=1", "ADD --chown=1 a.tar /x"][..]), 1..6),
        additions in vec((0..6_usize, select(&[
            "", "# a comment", "LABEL a=$E", "CMD x", "ENTRYPOINT [\"x\"]", "EXPOSE 80", "VOLUME /v", "STOPSIGNAL 9",
            "HEALTHCHECK CMD x", "ONBUILD RUN x",
        ][..])), 0..4),
    ) {
        let mut lines = vec!["FROM a".to_owned()];
        lines.extend(steps.iter().map(|step| (*step).to_owned()));
        let expected = keys(&lines, &options());
        let with_args = BuildOptions {
            args: ["UNKNOWN", "http_proxy"].map(|name| (name.to_owned(), "x".to_owned())).into(),
            labels: BTreeMap::from([("l".to_owned(), "m".to_owned())]),
            ..options()
        };
        prop_assert_eq!(&keys(&lines, &with_args), &expected);

        let mut written: Vec<String> = (lines.iter())
            .map(|line| {
                let (keyword, rest) = line.split_once(' ').unwrap();
                let rest = rest.replace("f g /d/", "./f /g \\\n\n # another\n /d/").replace("make all", "make \\\nall");
                format!("  {}   {rest}", keyword.to_lowercase())
            })
            .collect();
        for (at, line) in &additions {
            written.insert(1 + at % lines.len(), (*line).to_owned());
        }
        prop_assert_eq!(&keys(&written, &options()), &expected);

        // Relevant changes do change the key.
        if let Some(run) = lines.iter().position(|line| line.starts_with("RUN")) {
            for line in ["ENV N=1", "ARG N=1", "USER 1", "SHELL [\"sh\"]", "WORKDIR /n"] {
                let mut changed = lines.clone();
                changed.insert(run, line.to_owned());
                prop_assert!(!keys(&changed, &options()).ends_with(&expected[1..]), "{line}");
            }
        }
    }
}
