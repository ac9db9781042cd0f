//! Generates `docs/reference/access.md` by putting the tables into `page.md`.
//!
//! `cargo xtask generate` runs the test with `WHARFIE_GENERATE=1`, which rewrites the file.

use std::fs;

use super::{
    api, confidential, confinement, files, images, listeners, metrics, networks, peers, registry,
    session, tokens, tunnels,
};
use crate::support::root;

const TEMPLATE: &str = include_str!("page.md");
const FILE: &str = "docs/reference/access.md";

#[test]
fn the_checked_in_page_is_current() {
    let (path, generated) = (root().join(FILE), generate());
    if std::env::var_os("WHARFIE_GENERATE").is_some_and(|value| value == "1") {
        fs::write(&path, &generated).unwrap();
    }
    let is_current = fs::read_to_string(&path).unwrap() == generated;
    assert!(
        is_current,
        "{FILE} is out of date; run `cargo xtask generate`"
    );
}

#[test]
fn every_boundary_links_to_its_tables() {
    let policy = fs::read_to_string(root().join("SECURITY.md")).unwrap();
    let (_, section) = policy.split_once("\n## Security boundaries\n").unwrap();
    let lines = section.lines().take_while(|line| !line.starts_with('#'));
    let boundaries: Vec<&str> = lines.filter(|it| it.starts_with("| ")).skip(1).collect();
    assert!(!boundaries.is_empty());
    let headings = TEMPLATE.lines().filter(|line| line.starts_with("##"));
    let anchors: Vec<String> = headings
        .map(|line| line.trim_start_matches(['#', ' ']))
        .map(|title| format!("{})", title.to_lowercase().replace(' ', "-")))
        .collect();
    for boundary in boundaries {
        let links: Vec<&str> = boundary.split("(docs/reference/access.md#").collect();
        let exists = |link: &&str| anchors.iter().any(|anchor| link.starts_with(anchor));
        assert!(
            links.len() > 1 && links[1..].iter().all(exists),
            "{boundary}"
        );
    }
}

fn generate() -> String {
    let tables = [
        ("ports", listeners::ports().markdown()),
        ("sockets", listeners::sockets().markdown()),
        ("networks", networks::table().markdown()),
        ("tunnels", tunnels::table().markdown()),
        ("files", files::table().markdown()),
        ("confinement", confinement::table().markdown()),
        ("images", images::table().markdown()),
        ("confidential", confidential::table().markdown()),
        ("tokens", tokens::table().markdown()),
        ("metrics", metrics::table().markdown()),
        ("registry", registry::table().markdown()),
        ("peers", peers::table().markdown()),
        ("session", session::table().markdown()),
        ("clients", api::clients_markdown()),
        ("endpoints", api::endpoints_markdown()),
    ];
    let mut page = TEMPLATE.to_owned();
    for (name, table) in tables {
        let placeholder = format!("{{{{{name}}}}}");
        assert!(page.contains(&placeholder), "page.md lacks {placeholder}");
        page = page.replace(&placeholder, &table);
    }
    page
}
