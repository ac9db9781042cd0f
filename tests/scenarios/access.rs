//! Who may do what at each boundary of SECURITY.md. The tables are written by hand, `docs/reference/access.md` shows
//! them, and every cell is tried against a cluster that has all features enabled.
//!
//! ```text
//! tables ─┬─► [`page`] ─► docs/reference/access.md
//!         ├─► [`source`]: does the source code have a listener, path or message without a row?
//!         └─► [`site`]: is each cell true, and does every open socket have a row?
//! ```
//!
//! No expectation is taken from the code under test. The requests are harmless even where they are admitted: they read,
//! name objects that do not exist, or have a malformed body.

mod api;
mod confidential;
mod confinement;
mod files;
mod http;
mod images;
mod listeners;
mod metrics;
mod networks;
mod open_sockets;
mod page;
mod peers;
mod registry;
mod session;
mod site;
mod source;
mod table;
mod tokens;
mod tunnels;

use self::site::Site;

/// The tables share one cluster, because it takes longer to start than most of them take to try.
#[test]
fn everybody_can_do_what_the_tables_say_and_nothing_else() {
    let mut site = Site::start();
    let faults = [
        listeners::check(&site),
        networks::check(&site),
        tunnels::check(&site),
        files::check(&site),
        confinement::check(&site),
        images::check(&site),
        confidential::check(&site),
        metrics::check(&site),
        registry::check(&site),
        tokens::check(&site),
        peers::check(&site),
        // These two stop nodes.
        api::check(&mut site),
        session::check(&mut site),
    ];
    let faults = faults.concat();
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
