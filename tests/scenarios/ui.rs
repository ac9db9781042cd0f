//! Checks that the web UI admits users with a token, and rejects anything else that a browser may
//! send.

use std::fs;
use std::time::{Duration, Instant};

use crate::support::{Host, Ran, binary, eventually};

const VIEW: &str = "http://127.0.0.1:8080";

const STACK: &str = "
services:
  web: {image: 'busybox:1.35', init: true, command: sleep 1000000}
";

/// Sends a request as a browser does. The last line of the response is its status.
fn browse(host: &Host, path: &str, options: &str) -> Ran {
    let jar = host.path("cookies").display().to_string();
    let line = format!(
        "curl -s --max-time 10 -b {jar} -c {jar} -w '\\n%{{http_code}}' {options} {VIEW}{path}"
    );
    host.shell(&line)
}

#[track_caller]
fn check(host: &Host, path: &str, options: &str, status: u16) -> String {
    let ran = browse(host, path, options);
    assert!(ran.stdout.ends_with(&format!("\n{status}")), "{ran}");
    ran.stdout
}

/// Logs in, and returns the option with the half of the session that only the page has.
fn log_in(host: &Host, token: &str) -> String {
    let login = format!("-d '{{\"token\": \"{token}\"}}'");
    let answer = check(host, "/ui/session", &login, 200);
    let answer: serde_json::Value = serde_json::from_str(answer.lines().next().unwrap()).unwrap();
    let page_token = answer["page_token"].as_str().unwrap();
    format!("-H 'wharfie-page: {page_token}'")
}

#[test]
fn a_browser_needs_a_token_and_can_do_what_the_web_ui_offers() {
    let mut host = Host::bare();
    fs::write(host.path("agent.yaml"), "ui: {address: '127.0.0.1:8080'}\n").unwrap();
    let settings = host.path("agent.yaml").display().to_string();
    host.options = vec!["--config-file".to_owned(), settings];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    host.compose("app", STACK, "up -d --wait").succeeds();

    // The page itself is not secret. The socket serves it without a login, and everything else
    // needs one.
    eventually("the view is served", || host.get(&format!("{VIEW}/ui")));
    check(&host, "/ui/app.js", "-i", 200);
    let socket = host.path("run/wharfie.sock").display().to_string();
    let page = format!("curl -si --unix-socket {socket} http://node/ui");
    let page = host.shell(&page).says("<title>wharfie</title>");
    page.says("content-security-policy: default-src 'none'");
    check(&host, "/x/stacks/app/deployments", "", 401);

    let token = host.wharfie("token create ann").succeeds().stdout;
    host.wharfie("token create ann")
        .fails_with(1)
        .says("already exists");
    host.wharfie("token create a;b")
        .fails_with(1)
        .says("letters, digits");
    host.wharfie("token ls -q").succeeds().says("ann");
    check(&host, "/ui/session", "-d '{\"token\": \"guess\"}'", 401);
    let page_token = log_in(&host, token.trim());
    let cookies = fs::read_to_string(host.path("cookies")).unwrap();
    assert!(cookies.contains("#HttpOnly_127.0.0.1"), "{cookies}");

    // Half a session is not accepted, nor are other hostnames and other pages.
    let deployments = "/x/stacks/app/deployments";
    check(&host, deployments, "", 401);
    let without_cookie = format!("curl -s {page_token} {VIEW}{deployments}");
    host.shell(&without_cookie).says("login required");
    check(&host, deployments, &page_token, 200);
    let with = |header: &str| format!("{page_token} -H '{header}'");
    check(&host, deployments, &with("Host: attacker.example"), 421);
    check(
        &host,
        deployments,
        &with("Origin: http://attacker.example"),
        403,
    );
    check(&host, deployments, &with(&format!("Origin: {VIEW}")), 200);
    check(
        &host,
        "/containers/create",
        &format!("{page_token} -d {{}}"),
        403,
    );

    // A change is previewed, applied, and attributed to its author.
    let body = r#"-d '{"services": ["web"], "replicas": 2}'"#;
    let scale = format!("{page_token} {body}");
    check(&host, "/x/stacks/app/scale", body, 401);
    let plan = check(&host, "/x/stacks/app/plan/scale", &scale, 200);
    assert!(plan.contains("app-web-2"), "{plan}");
    check(&host, "/x/stacks/app/scale", &scale, 200);
    eventually("there are two", || {
        let ran = host.wharfie("-p app ps -q");
        (ran.stdout.lines().count() == 2)
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
    host.wharfie("-p app rollout history")
        .succeeds()
        .says("ann@");
    let stream = browse(
        &host,
        "/x/overview/watch",
        &format!("{page_token} --max-time 2"),
    );
    assert!(stream.stdout.contains(r#""is_complete":true"#), "{stream}");

    // Logging out also ends a copy of the session.
    let cookies = fs::read(host.path("cookies")).unwrap();
    check(
        &host,
        "/ui/session",
        &format!("{page_token} -X DELETE"),
        204,
    );
    fs::write(host.path("cookies"), cookies).unwrap();
    check(&host, deployments, &page_token, 401);
    check(&host, "/ui/ticket", &format!("{page_token} -X POST"), 401);
    let page_token = log_in(&host, token.trim());

    // Removing the token ends the session, here and on every manager, along with the page's open
    // streams.
    let jar = host.path("cookies").display().to_string();
    let events = host.path("events").display().to_string();
    let open = format!(
        "curl -sN --max-time 20 -b {jar} {page_token} {VIEW}/x/overview/watch >{events} & stream=$!
        timeout 10 sh -c 'until grep -q is_complete {events}; do sleep 0.1; done' &&
        {} token rm ann && wait $stream",
        binary()
    );
    host.shell(&open).succeeds();
    check(&host, deployments, &page_token, 401);

    // The link from `wharfie ui` is valid for one login.
    let link = host.path("link").display().to_string();
    let once = format!(
        "{} ui --port 8081 >{link} 2>/dev/null & until grep -q token= {link}; do sleep 0.1; done
        token=$(sed 's/.*token=//' {link})
        for login in 1 2; do curl -s -d \"{{\\\"token\\\": \\\"$token\\\"}}\" http://127.0.0.1:8081/ui/session; done
        kill $!",
        binary()
    );
    let logins = host.shell(&once).says("page_token");
    logins.says("this link has already been used");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_token_reads_the_api_and_changes_nothing() {
    let mut host = Host::bare();
    let socket = host.path("read-only.sock").display().to_string();
    let settings = format!("ui: {{address: '127.0.0.1:8080'}}\nread-only-socket: {socket}\n");
    fs::write(host.path("agent.yaml"), settings).unwrap();
    let settings = host.path("agent.yaml").display().to_string();
    host.options = vec!["--config-file".to_owned(), settings];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    host.compose("app", STACK, "up -d --wait").succeeds();
    let token = host
        .wharfie("token create --read-only eve")
        .succeeds()
        .stdout;
    let token = token.trim();
    host.wharfie("token ls").succeeds().says("read-only");

    let addresses = [
        format!("unix://{socket}"),
        "tcp://127.0.0.1:8080".to_owned(),
    ];
    let run = |address: &str, token: &str, words: &str| {
        host.shell(&format!(
            "WHARFIE_TOKEN={token} {} -H {address} {words}",
            binary()
        ))
    };
    for address in &addresses {
        for words in [
            "-p app ps",
            "-p app logs",
            "-p app why web",
            "node ls",
            "image ls",
            "container inspect app-web-1",
        ] {
            run(address, token, words).succeeds();
        }
        for words in [
            "-p app stop",
            "-p app cp web:/etc/passwd -",
            "secret ls",
            "token create mallory",
            "image save busybox:1.35",
        ] {
            run(address, token, words)
                .fails_with(1)
                .says("a token cannot make changes");
        }
        run(address, "guess", "node ls")
            .fails_with(1)
            .says("a valid token is required");
    }
    run(&addresses[0], "", "node ls")
        .fails_with(1)
        .says("a valid token is required");

    // In the web UI, the token can preview a change, and nothing more.
    let scale = format!(
        r#"{} -d '{{"services": ["web"], "replicas": 2}}'"#,
        log_in(&host, token)
    );
    check(&host, "/x/stacks/app/plan/scale", &scale, 200);
    check(&host, "/x/stacks/app/scale", &scale, 403);
    // The UIs query the session, so that they offer no changes.
    let url = addresses[1].replace("tcp://", "http://");
    host.shell(&format!(
        "curl -s -H 'Authorization: Bearer {token}' {url}/ui/session"
    ))
    .says(r#""is_read_only":true"#);

    host.wharfie("token rm eve").succeeds();
    run(&addresses[0], token, "node ls").fails_with(1);
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn an_invalid_token_delays_the_next_login() {
    let mut host = Host::bare();
    fs::write(host.path("agent.yaml"), "ui: {address: '127.0.0.1:8080'}\n").unwrap();
    host.options = vec![format!(
        "--config-file={}",
        host.path("agent.yaml").display()
    )];
    host.start_agent();
    let token = host.wharfie("token create ann").succeeds().stdout;
    eventually("the web UI is served", || host.get(&format!("{VIEW}/ui")));
    let start = Instant::now();
    check(&host, "/ui/session", r#"-d '{"token": "guess"}'"#, 401);
    log_in(&host, token.trim());
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[test]
fn the_dashboard_shows_a_log_and_scales_a_service() {
    let host = Host::new();
    let file = "services: {web: {image: 'busybox:1.35', init: true, command: sh -c 'echo greetings; exec sleep 1000000'}}";
    host.compose("app", file, "up -d").succeeds();
    host.wharfie("dashboard")
        .fails_with(1)
        .says("needs a terminal");
    let screen = host.path("screen").display().to_string();
    // Each keypress waits for the response to the previous one.
    let session = format!(
        "shown() {{ timeout 30 sh -c \"until grep -qs $1 {screen}; do sleep 0.1; done\"; }}
        {{ shown greetings && printf + && shown y/N && printf y && shown 'web-2' && printf 3 && shown HOSTNAME; printf q; }} |
        script -qefc 'stty cols 100 rows 20; {} dashboard' {screen}",
        binary()
    );
    host.shell(&session).succeeds().says("HOSTNAME");
    // The dashboard shows a container before it runs.
    eventually("both containers run", || {
        let running = host.wharfie("-p app ps -q").stdout;
        (running.lines().count() == 2).then_some(()).ok_or(running)
    });
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}
