//! YAML syntax errors.

use insta::assert_snapshot;

use super::shown;

#[test]
fn tabs() {
    assert_snapshot!(shown("services:\n\tweb:\n\t\timage: nginx\n"), @"
    error: tabs cannot be used for indentation
     --> compose.yaml:2:1
      |
    2 |     web:
      | ^
      |
    help: indent with spaces, two for each level
    ");
    assert_snapshot!(shown("services:\n  web:\n\timage: nginx\n"), @"
    error: tabs cannot be used for indentation
     --> compose.yaml:3:1
      |
    3 |     image: nginx
      | ^
      |
    help: indent with spaces, two for each level
    ");
}

#[test]
fn unclosed_quotes_and_brackets() {
    assert_snapshot!(shown("services:\n  web:\n    image: \"nginx\n    tty: true\n"), @"
    error: this line continues a quoted string, but is not indented enough
     --> compose.yaml:4:5
      |
    4 |     tty: true
      |     ^
      |
    help: check whether a quote above is not closed
    ");
    assert_snapshot!(shown("services:\n  web:\n    ports: [80, 81\n    tty: true\n"), @"
    error: unexpected `:`
     --> compose.yaml:4:8
      |
    4 |     tty: true
      |        ^
      |
    help: check whether a `[` or `{` above is not closed
    ");
    assert_snapshot!(shown("services:\n  web: {image: nginx\n"), @"
    error: invalid YAML: unclosed bracket '{'
     --> compose.yaml:2:8
      |
    2 |   web: {image: nginx
      |        ^
    ");
}

#[test]
fn wrong_indentation() {
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n     tty: true\n"), @"
    error: this line is indented as if it belonged to the line above
     --> compose.yaml:4:6
      |
    4 |      tty: true
      |      ^^^
      |
    help: the line above, `image: nginx`, already has a value: use its indentation
    ");
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n   tty: true\n"), @"
    error: the indentation of this line matches no key above
     --> compose.yaml:4:4
      |
    4 |    tty: true
      |    ^
      |
    help: align it with the other keys of its mapping
    ");
    assert_snapshot!(shown("services:\n  web:\n    environment:\n      A: 1\n      - B=2\n"), @"
    error: a mapping cannot contain list items
     --> compose.yaml:5:9
      |
    5 |       - B=2
      |         ^
      |
    help: write either `KEY: VALUE` or `- VALUE` on every line
    ");
    assert_snapshot!(shown("services:\n  web:\n  image: nginx\n"), @"
    error: service `web` has no image
     --> compose.yaml:2:3
      |
    2 |   web:
      |   ^^^
      |
    help: add `image: NAME`

    error: service `image` must be a mapping, not a string
     --> compose.yaml:3:10
      |
    3 |   image: nginx
      |          ^^^^^
      |
    help: `image` is an attribute of a service: indent it more than the service's name
    ");
}

#[test]
fn missing_spaces_after_colons() {
    assert_snapshot!(shown("services:\n  web:\n    image:nginx\n"), @"
    error: service `web` must be a mapping, not a string
     --> compose.yaml:3:5
      |
    3 |     image:nginx
      |     ^^^^^^^^^^^
      |
    help: write a space after the `:`: `image: nginx`
    ");
    assert_snapshot!(shown("services:\n  web:\n    image:nginx\n    tty: true\n"), @"
    error: this line is indented as if it belonged to the line above
     --> compose.yaml:4:5
      |
    4 |     tty: true
      |     ^^^
      |
    help: write a space after the `:` of the line above: `image: nginx`
    ");
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n    environment:\n      A: b: c\n"), @r#"
    error: unexpected second `: ` on this line
     --> compose.yaml:5:11
      |
    5 |       A: b: c
      |           ^
      |
    help: write the value in quotes: `A: "b: c"`
    "#);
}

#[test]
fn reserved_characters() {
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n    environment:\n      HOSTS: *\n"), @"
    error: an unquoted value cannot begin with `*`, which begins the name of an anchor
     --> compose.yaml:5:14
      |
    5 |       HOSTS: *
      |              ^
      |
    help: write it in quotes: `'*'`
    ");
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n    environment:\n      A: @home\n"), @"
    error: an unquoted value cannot begin with `@`, which is reserved in YAML
     --> compose.yaml:5:10
      |
    5 |       A: @home
      |          ^^^^^
      |
    help: write it in quotes: `'@home'`
    ");
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n    environment:\n      A: %d\n"), @"
    error: an unquoted value cannot begin with `%`, which is reserved in YAML
     --> compose.yaml:5:10
      |
    5 |       A: %d
      |          ^^
      |
    help: write it in quotes: `'%d'`
    ");
    assert_snapshot!(shown("services:\n  web:\n    <<: *defaults\n    image: nginx\n"), @r#"
    error: the anchor `&defaults` is not defined above
     --> compose.yaml:3:9
      |
    3 |     <<: *defaults
      |         ^^^^^^^^^
      |
    help: write `"*defaults"` if it is a string that begins with `*`
    "#);
}

#[test]
fn duplicate_keys() {
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n    tty: true\n    image: httpd\n"), @"
    error: duplicate key `image`
     --> compose.yaml:5:5
      |
    3 |     image: nginx
      |     ----- first defined here
    4 |     tty: true
    5 |     image: httpd
      |     ^^^^^
    ");
    assert_snapshot!(shown("services:\n  web:\n    image: nginx\n    environment:\n      A: 1\n      A: 2\n"), @"
    error: duplicate key `A`
     --> compose.yaml:6:7
      |
    5 |       A: 1
      |       - first defined here
    6 |       A: 2
      |       ^
    ");
}
