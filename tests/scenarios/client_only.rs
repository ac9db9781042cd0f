//! Tests the client-only build, which is what macOS gets. The scenarios of remote commands use it too.

use crate::support::{Host, client_binary};

#[test]
fn the_client_refuses_what_needs_a_node_on_its_own_machine() {
    let host = Host::bare();
    let file = host.project("app", "services: {web: {image: 'busybox:1.35'}}");
    let client = |words: &str| {
        host.shell(&format!(
            "env -u WHARFIE_HOST WHARFIE_EXEC_ROOT={} {} -f {} {words}",
            host.path("run").display(),
            client_binary(),
            file.display()
        ))
    };
    for words in [
        "up -d",
        "ps",
        "container ls",
        "down",
        "agent",
        "agent install",
        "agent stop",
    ] {
        client(words)
            .fails_with(1)
            .says("is only a client")
            .says("-H ssh://USER@HOST");
    }
    client("config --services").succeeds().says("web");
}
