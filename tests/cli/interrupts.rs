//! Ctrl-C while the node handles a request: an attached `up` leaves nothing running that it started.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Child;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use scheduler::status::StackStatus;

use super::TestProject;
use super::fake_node::FakeNode;
use super::stack::accepted;

fn project() -> (TestProject, FakeNode) {
    let project = TestProject::with("name: shop\nservices: {web: {image: img}}\n");
    let status = |revision: u64| {
        let status = StackStatus {
            name: "shop".to_owned(),
            revision,
            ..StackStatus::default()
        };
        serde_json::to_string(&status).unwrap() + "\n"
    };
    let node = FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![status(1)]),
            ("PUT /x/stacks/shop", accepted(2)),
            ("POST /x/stacks/shop/stop", accepted(3)),
            (
                "GET /x/stacks/shop/watch after POST /x/stacks/shop/stop",
                vec![status(3)],
            ),
            ("GET /x/stacks/shop/watch", vec![status(2)]),
        ],
    );
    (project, node)
}

fn interrupt(up: &Child) {
    kill(Pid::from_raw(up.id().cast_signed()), Signal::SIGINT).unwrap();
}

#[test]
fn a_stack_that_the_node_accepted_meanwhile_is_stopped() {
    let (project, node) = project();
    let guard = node.hold_answers();
    let mut up = project.start("up");
    node.wait_for("PUT /x/stacks/shop");
    interrupt(&up);
    let mut stderr = BufReader::new(up.stderr.take().unwrap());
    let mut messages = String::new();
    while !messages.contains("Waiting for the node to respond") {
        assert!(stderr.read_line(&mut messages).unwrap() > 0, "{messages}");
    }
    drop(guard);
    stderr.read_to_string(&mut messages).unwrap();
    assert_eq!(up.wait().unwrap().code(), Some(130), "{messages}");
    let requests = node.requests();
    let is_stop = |request: &&String| request.starts_with("POST /x/stacks/shop/stop");
    let stop = requests.iter().find(is_stop);
    let stop = stop.unwrap_or_else(|| panic!("no stop request: {requests:?} {messages}"));
    assert!(stop.contains(r#""services":["web"]"#), "{stop}");
}

#[test]
fn a_second_interrupt_stops_waiting_for_an_unresponsive_node() {
    let (project, node) = project();
    let _guard = node.hold_answers();
    let mut up = project.start("up");
    node.wait_for("PUT /x/stacks/shop");
    interrupt(&up);
    let mut stderr = BufReader::new(up.stderr.take().unwrap());
    let mut messages = String::new();
    while !messages.contains("press Ctrl+C again") {
        assert!(stderr.read_line(&mut messages).unwrap() > 0, "{messages}");
    }
    interrupt(&up);
    assert_eq!(up.wait().unwrap().code(), Some(130));
}
