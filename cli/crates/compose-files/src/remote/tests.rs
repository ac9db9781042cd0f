use super::*;

fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

#[test]
fn the_cache_directory_follows_the_xdg_specification() {
    let check = |pairs: &[(&str, &str)], expected: Option<&str>| {
        assert_eq!(
            cache_directory(&variables(pairs)),
            expected.map(PathBuf::from)
        );
    };
    check(&[("HOME", "/home/me")], Some("/home/me/.cache/wharfie"));
    check(
        &[("HOME", "/h"), ("XDG_CACHE_HOME", "/c")],
        Some("/c/wharfie"),
    );
    check(
        &[("HOME", "/h"), ("XDG_CACHE_HOME", "c")],
        Some("/h/.cache/wharfie"),
    );
    check(&[], None);
}

#[test]
fn a_variable_disables_fetching() {
    let remote = Remote::Artifact("registry/app".to_owned());
    let check = |value: &str, expected: &str| {
        let environment = variables(&[(OCI_SWITCH, value), (GIT_SWITCH, "0")]);
        assert_eq!(
            fetch(&remote, &environment, &[]).unwrap_err().message,
            expected
        );
    };
    check("false", "COMPOSE_EXPERIMENTAL_OCI_REMOTE disables it");
    check(
        "no",
        "invalid value `no` for COMPOSE_EXPERIMENTAL_OCI_REMOTE: use true or false",
    );
    check("1", "there is no cache directory");
}
