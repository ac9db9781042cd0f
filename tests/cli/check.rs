//! `wharfie check`.

use insta::assert_snapshot;

use super::TestProject;

const OPEN: &str = "\
services:
  db:
    image: postgres:16
    ports: ['5432:5432']
";

#[test]
fn a_warning_has_its_position_its_rule_and_help_text() {
    assert_snapshot!(TestProject::with(OPEN).run("check"), @"
    warning[published-database]: database `db` is published on all addresses of the host
     --> [DIR]/compose.yaml:4:13
      |
    4 |     ports: ['5432:5432']
      |             ^^^^^^^^^^^
      |
    help: write `127.0.0.1:5432:5432` for this host only; services on the same network need no published port
    --- stderr

    1 warning
    ");
}

#[test]
fn a_clean_file_has_no_problems() {
    assert_snapshot!(TestProject::with("services: {web: {image: 'nginx:1.27'}}").run("check"), @"
    --- stderr
    no problems found
    ");
}

#[test]
fn errors_and_warnings_are_printed_together_and_exit_with_1() {
    let project = TestProject::with("services:\n  web:\n    image: nginx\n    prots: ['80:80']\n");
    assert_snapshot!(project.run("check"), @"
    warning[unpinned-image]: image `nginx` has no tag, which means `latest`
     --> [DIR]/compose.yaml:3:12
      |
    3 |     image: nginx
      |            ^^^^^
      |
    help: pin a version that you have tested, such as `nginx:1.2`

    error: unknown key `prots` in service `web`
     --> [DIR]/compose.yaml:4:5
      |
    4 |     prots: ['80:80']
      |     ^^^^^
      |
    help: did you mean `ports`?
    --- stderr

    1 error, 1 warning
    --- exit 1
    ");
}

#[test]
fn options_silence_rules_and_turn_warnings_into_errors() {
    let project = TestProject::with(OPEN);
    assert_snapshot!(project.run("check --allow published-database --deny warnings"), @"
    --- stderr
    no problems found
    ");
    assert!(
        project
            .run("check --deny warnings")
            .ends_with("1 error\n--- exit 1\n")
    );
    assert_snapshot!(project.run("check --allow published-databse"), @"
    --- stderr
    error: unknown rule `published-databse`
    hint: Did you mean `published-database`?
    --- exit 1
    ");
}

#[test]
fn json_is_an_array_even_without_findings() {
    let project = TestProject::with("services: {web: {image: 'nginx:1.27'}}");
    assert_eq!(project.run("check --format json"), "[]\n");
    let findings = TestProject::with(OPEN).run("check --format json");
    let findings: serde_json::Value = serde_json::from_str(&findings).unwrap();
    assert_eq!(findings[0]["code"], "published-database");
    assert_eq!(findings[0]["range"]["start"]["line"], 4);
    assert_eq!(findings[0]["range"]["start"]["column"], 13);
    assert_eq!(findings[0]["range"]["end"]["column"], 24);
}

#[test]
fn a_rule_is_explained() {
    assert_snapshot!(TestProject::empty().run("check --explain decimal-mode"), @"
    # decimal-mode

    Permissions are written as a decimal number.

    Unquoted, `444` is the decimal number 444, which is `0674` in the octal notation of `chmod`: the group can write and
    execute the file.

    ```yaml
    secrets:
      - source: token
        mode: 444      # means 0674
        mode: 0444     # as intended
    ```
    ");
    assert!(
        TestProject::empty()
            .run("check --explain")
            .contains("\nunused ")
    );
}

#[test]
fn an_attribute_is_explained() {
    let output = TestProject::empty().run("check --explain runtime");
    assert_eq!(
        output,
        "services.*.runtime: yes: `runc` selects wharfie's built-in runtime. Other values are refused, because wharfie does not use external runtimes\n"
    );
    let output = TestProject::empty().run("check --explain bananas");
    assert!(
        output.starts_with("--- stderr\nerror: there is no rule or attribute `bananas`"),
        "{output}"
    );
}
