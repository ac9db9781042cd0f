//! Tests replacing the binary under running containers.

use std::fs;

use crate::support::load::Load;
use crate::support::{Host, binary, eventually};

const STACK: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'echo page >/index.html; exec httpd -f'
    x-wharfie: {ingress: [{host: web, port: 80}]}
";

#[test]
fn a_new_binary_takes_over_containers_names_and_domains() {
    let mut host = Host::new();
    host.compose("app", STACK, "up -d --wait").succeeds();
    host.shell("curl -sf -H 'Host: web' http://127.0.0.1/")
        .succeeds();
    let pid = host.state("app-web-1").pid;
    let mut load = Load::new();
    load.ask(&host, "127.0.0.1:80", 1);

    // To the node, a copy is another program.
    let copy = host.path("wharfie");
    fs::copy(binary(), &copy).unwrap();
    host.program = copy.display().to_string();
    host.kill_agent();
    host.start_agent();
    let programs = "for pid in $(pgrep --ns $$ --nslist mnt -f '^wharfie-(dns|ingress)'); do readlink /proc/$pid/exe; done";
    eventually("the DNS server and the ingress run the new binary", || {
        let running = host.shell(programs).stdout;
        let are_new = running.lines().eq([&host.program; 2]);
        are_new.then_some(()).ok_or(running)
    });

    let result = load.stop();
    assert!(result.requests > 0);
    assert_eq!(result.lost, Vec::<String>::new());
    assert_eq!(host.state("app-web-1").pid, pid);
    host.exec("app", "web", "nslookup -type=a web.").succeeds();
}
