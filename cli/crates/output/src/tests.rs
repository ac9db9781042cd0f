use super::*;

#[test]
fn the_last_column_is_not_padded() {
    let mut table = Table::new(10, &["NAME", "STATUS"]);
    table.row(vec!["shop-web-1".to_owned(), "Up 2 minutes".to_owned()]);
    assert_eq!(
        table.render(),
        "NAME         STATUS\nshop-web-1   Up 2 minutes\n"
    );
}

#[test]
fn a_long_text_ends_in_an_ellipsis() {
    assert_eq!(ellipsis("docker-entrypoint.sh", 20), "docker-entrypoint.sh");
    assert_eq!(
        ellipsis("docker-entrypoint.sh x", 20),
        "docker-entrypoint.s…"
    );
}
