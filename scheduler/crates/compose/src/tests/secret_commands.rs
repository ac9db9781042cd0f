//! Secrets whose content is the output of a command.

use std::path::Path;

use wharfie_model::content::SecretBytes;

use super::{Case, titles};

const WEB: &str = "services: {web: {image: a, secrets: [db]}}\n";
const SECRET: &str = "secrets: {db: {x-wharfie: {command: sops -d db.enc}}}\n";

#[test]
fn the_output_of_the_command_is_the_content_and_changes_the_service() {
    let mut case = Case::new(&format!("{WEB}{SECRET}"));
    let project = case.project();
    let pending = project.pending_secrets();
    assert_eq!(pending[0].program, "/bin/sh");
    assert_eq!(pending[0].arguments, ["-c", "sops -d db.enc"]);

    let mut digest_with = |output: &str| {
        let output = output.as_bytes().to_vec();
        case.options.secret_outputs = [("db".to_owned(), SecretBytes::new(output.clone()))].into();
        let project = case.project();
        assert!(project.pending_secrets().is_empty());
        assert_eq!(project.stack.secrets["db"].content, Some(output));
        project.stack.services["web"].content_digest.clone()
    };
    assert_ne!(digest_with("one"), digest_with("two"));
}

#[test]
fn a_stack_needs_only_the_commands_of_its_containers_and_routes() {
    let project = Case::new(
        "services:
  web:
    build: {context: ., secrets: [{source: npm, target: token}, both]}
    secrets: [both]
    x-wharfie: {ingress: {host: a.test, basic_auth: users}}
secrets:
  npm: &command {x-wharfie: {command: [cat, x]}}
  both: *command
  users: *command
  unused: *command
",
    )
    .project();
    let pending = project.pending_secrets();
    assert_eq!(
        Vec::from_iter(pending.iter().map(|it| it.secret.as_str())),
        ["both", "users"]
    );
    assert!(!project.stack.secrets.contains_key("npm"));
    assert_eq!(project.builds["web"].secret_commands["token"].secret, "npm");
}

#[test]
fn a_later_file_replaces_the_command() {
    let project = Case::new(&format!(
        "=== compose.yaml\n{WEB}secrets: {{db: {{x-wharfie: {{command: [cat, dev]}}}}}}
=== compose.prod.yaml\nsecrets: {{db: {{x-wharfie: {{command: [op, read]}}}}}}\n"
    ))
    .project();
    let command = &project.secret_commands["db"];
    assert_eq!(command.program, "op");
    assert_eq!(command.arguments, ["read"]);
}

#[test]
fn the_command_of_an_included_project_runs_in_its_directory() {
    let case = Case::new(&format!(
        "=== compose.yaml\ninclude: [db/c.yaml]\n{WEB}=== db/c.yaml\n{SECRET}"
    ));
    assert_eq!(
        case.project().secret_commands["db"].directory,
        Path::new("/shop/db")
    );
}

#[test]
fn a_command_that_a_fetched_project_writes_or_uses_is_marked() {
    let is_marked = |local: &str, fetched: &str| {
        let text = format!("=== compose.yaml\n{local}=== /fetched/x/compose.yaml\n{fetched}");
        Case::new(&text).project().secret_commands["db"].is_for_fetched_project
    };
    let include = "include: [git://host/x]\n";
    let moved = "include: [{path: git://host/x, project_directory: .}]\n";
    let extends = "services: {web: {extends: {file: git://host/x, service: web}}}\n";
    assert!(is_marked(&format!("{include}{WEB}"), SECRET));
    assert!(is_marked(&format!("{moved}{WEB}"), SECRET));
    assert!(is_marked(&format!("{include}{SECRET}"), WEB));
    assert!(is_marked(&format!("{extends}{SECRET}"), WEB));
    assert!(!is_marked(
        &format!("{include}{WEB}{SECRET}"),
        "services: {other: {image: a}}\n"
    ));

    // `-f git://host/x -f compose.yaml`: the fetched project chooses what `./decrypt` is.
    let mut case = Case::new(&format!("{WEB}{SECRET}"));
    case.options.project_directory = "/fetched/x".into();
    case.options.fetched = vec!["/fetched/x".into()];
    assert!(case.project().secret_commands["db"].is_for_fetched_project);
}

#[test]
fn mistakes_are_reported() {
    for (secret, expected) in [
        ("{x-wharfie: {command: ' '}}", "must be a command"),
        ("{x-wharfie: {command: []}}", "must be a command"),
        ("{x-wharfie: {command: [a, [b]]}}", "must be a command"),
        ("{x-wharfie: {comand: a}}", "has no setting `comand`"),
        (
            "{environment: SET, x-wharfie: {command: a}}",
            "more than one source",
        ),
        (
            "{external: true, x-wharfie: {command: a}}",
            "is external and cannot have `command`",
        ),
    ] {
        let error = Case::new(&format!("{WEB}secrets: {{db: {secret}}}\n"))
            .load()
            .unwrap_err();
        assert!(
            titles(&error.errors).contains(expected),
            "{secret}: {error}"
        );
    }
}
