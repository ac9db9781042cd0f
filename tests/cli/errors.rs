//! Errors in the Compose file and on the command line.

use insta::assert_snapshot;

use super::TestProject;

#[test]
fn an_error_in_the_file_is_shown_with_its_position() {
    let project = TestProject::with("services:\n  web:\n    imag: nginx\n");
    assert_snapshot!(project.run("config"), @r#"
    --- stderr
    error: unknown key `imag` in service `web`
     --> [DIR]/compose.yaml:3:5
      |
    3 |     imag: nginx
      |     ^^^^
      |
    help: did you mean `image`?
    --- exit 1
    "#);
}

#[test]
fn without_a_file_the_hint_says_what_to_do() {
    assert_snapshot!(TestProject::empty().run("up -d"), @r#"
    --- stderr
    error: no Compose file found in [DIR] or any parent directory
    hint: Create a compose.yaml, or specify a file with -f. `wharfie container run` does not need one.
    --- exit 1
    "#);
}

#[test]
fn docker_style_build_of_a_directory_is_explained() {
    assert_snapshot!(TestProject::empty().run("build ."), @r#"
    --- stderr
    error: `build` takes service names, but . is a directory
    hint: To build an image from the Dockerfile in that directory, run `wharfie image build .`.
    --- exit 1
    "#);
    let project = TestProject::empty().file("web/Dockerfile", "FROM a\n");
    assert_snapshot!(project.run("build web"), @r#"
    --- stderr
    error: no Compose file found in [DIR] or any parent directory
    hint: To build an image from the Dockerfile in that directory, run `wharfie image build web`.
    --- exit 1
    "#);
}

#[test]
fn an_unknown_service_is_refused_with_a_suggestion() {
    let project = TestProject::with("services: {web: {image: a}, db: {image: b}}");
    assert_snapshot!(project.run("up wep"), @r#"
    --- stderr
    error: no such service: wep
    help: did you mean `web`?
    --- exit 1
    "#);
}

#[test]
fn an_unknown_option_is_refused_by_name() {
    assert_snapshot!(TestProject::empty().run("up --frobnicate"), @r#"
    --- stderr
    error: unexpected argument '--frobnicate' found

      tip: to pass '--frobnicate' as a value, use '-- --frobnicate'

    Usage: wharfie up [OPTIONS] [SERVICES]...

    For more information, try '--help'.
    --- exit 2
    "#);
}

#[test]
fn an_invalid_project_name_is_refused() {
    assert_snapshot!(TestProject::empty().run("-p Shop ps"), @r#"
    --- stderr
    error: invalid project name `Shop`: it must consist only of lowercase alphanumeric characters, hyphens, and underscores as well as start with a letter or number
    --- exit 1
    "#);
}

#[test]
fn a_named_env_file_must_exist() {
    let project = TestProject::with("services: {web: {image: a}}");
    assert_snapshot!(project.run("--env-file missing config"), @r#"
    --- stderr
    error: cannot read env file [DIR]/missing: No such file or directory (os error 2)
    --- exit 1
    "#);
}

#[test]
fn an_invalid_node_address_is_refused() {
    assert_snapshot!(TestProject::empty().run("-H nowhere ps"), @r#"
    --- stderr
    error: invalid value 'nowhere' for '--host <ADDRESS>': invalid node address `nowhere`: use unix:///PATH, ssh://USER@HOST, tcp://HOST[:PORT] or https://HOST[:PORT]

    For more information, try '--help'.
    --- exit 2
    "#);
}
