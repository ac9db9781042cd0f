//! Who can read the metrics port, and that it serves nothing else.

use super::http::{Client, Request};
use super::site::{IDLE_WORKER, Site};
use super::table::{Outcome, Table, row};

type Connect = fn(&Site) -> Client<'_>;

#[rustfmt::skip]
pub(super) fn table() -> Table<Connect, &'static str> {
    Table {
        subject: "Action",
        actors: vec![
            ("Anyone, without `metrics-allow`", |site| Client::new(site.cluster.switch(), "http://10.77.0.1:9323")),
            ("Address in `metrics-allow`", |site| Client::new(site.cluster.host(IDLE_WORKER), "http://127.0.0.1:9323")),
            ("Other address", |site| Client::new(site.cluster.switch(), "http://10.77.0.3:9323")),
        ],
        rows: vec![
            row("Read the metrics", "yes yes no", "GET /metrics"),
            row("Use the API", "no no no", "GET /version"),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    table().check(
        |connect, line| match connect(site).send(&Request::new(line)) {
            response if matches!(response.status, 200 | 403 | 404) => {
                Outcome::of(response.status == 200, response)
            }
            response => Outcome::Unclear(response.to_string()),
        },
    )
}
