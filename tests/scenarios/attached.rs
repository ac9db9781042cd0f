//! Tests commands that stay attached: `up` without `-d`, `logs -f`, and `exec` on a terminal.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Host, binary, eventually};

/// A service that exits on the first SIGTERM.
const PATIENT: &str = "
services:
  good:
    image: busybox:1.35
    init: true
    command: sh -c 'echo good is up; exec sleep 1000000'
";
fn begin(host: &Host, file: &str, words: &str) -> Child {
    let path = host.project("app", file);
    let mut command = host.command(binary());
    let command = command.arg("-f").arg(path).args(words.split_whitespace());
    command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Simulates Ctrl-C for a command without a terminal. The timeout(1) wrapper forwards the signal.
fn interrupt(child: &Child) {
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
}

#[test]
fn ctrl_c_stops_the_stack_and_keeps_its_containers() {
    let host = Host::new();
    let mut up = begin(&host, PATIENT, "up");
    // Once container output is printed, the command is ready to handle Ctrl-C.
    let mut lines = BufReader::new(up.stdout.take().unwrap());
    let mut said = String::new();
    while !said.contains("good is up") {
        assert!(lines.read_line(&mut said).unwrap() > 0, "it ended: {said}");
    }
    interrupt(&up);
    lines.read_to_string(&mut said).unwrap();
    assert_eq!(up.wait().unwrap().code(), Some(130), "{said}");
    assert_eq!(host.state("app-good-1").status, "exited");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_attached_up_exits_with_the_code_of_the_named_service() {
    let host = Host::new();
    let file = format!(
        "{PATIENT}  test:\n    image: busybox:1.35\n    command: sh -c 'echo tested; exit 9'\n"
    );
    let ran = host.compose("app", &file, "up --exit-code-from test");
    ran.fails_with(9).says("tested");
    assert_eq!(host.state("app-good-1").status, "exited");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn following_logs_ends_when_no_more_output_is_possible() {
    let host = Host::new();
    let file = "services:\n  a:\n    image: busybox:1.35\n    command: sh -c 'for i in $(seq 20); do echo line $$i; sleep 0.05; done'\n".replace("$(seq", "$$(seq");
    host.compose("app", &file, "up -d").succeeds();
    let all = host
        .wharfie("-p app logs -f --no-log-prefix")
        .succeeds()
        .stdout;
    assert_eq!(all.lines().count(), 20, "{all}");
    let tail = host
        .wharfie("-p app logs --tail 2 --no-log-prefix")
        .succeeds()
        .stdout;
    assert_eq!(tail, "line 19\nline 20\n");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn exec_on_a_terminal_gets_its_size_and_returns_its_exit_code() {
    let host = Host::new();
    host.compose("app", PATIENT, "up -d").succeeds();
    let line = format!(
        "script -qec \"stty cols 77 rows 33; {} -p app exec good sh -c 'stty size; tty; exit 4'\" /dev/null",
        binary()
    );
    let ran = host.shell(&line);
    assert_eq!(ran.code, 4, "{ran}");
    ran.says("33 77").says("/dev/pts/");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// Checks the first and last characters of the long line, and returns its length and the number of
/// lines.
fn shape(said: &str) -> (usize, usize) {
    let long = said
        .lines()
        .find(|line| line.contains("begin"))
        .unwrap_or_default();
    assert!(
        long.ends_with("xend"),
        "{}",
        &long[long.len().saturating_sub(99)..]
    );
    (long.len(), said.lines().count())
}

#[test]
fn lines_stay_whole_however_long_they_are() {
    let host = Host::new();
    let command =
        "printf begin; head -c 300000 /dev/zero | tr '\\\\0' x; echo end; echo more; printf last";
    let file = format!(
        "services:\n  a:\n    image: busybox:1.35\n    command: [\"sh\", \"-c\", \"{command}\"]\n"
    );
    let long = "begin".len() + 300_000 + "end".len();
    let up = host.compose("app", &file, "up --no-log-prefix").succeeds();
    let said: Vec<&str> = up
        .stdout
        .lines()
        .filter(|line| line.contains("xend"))
        .collect();
    assert_eq!(
        said.iter().map(|line| line.len()).collect::<Vec<_>>(),
        [long]
    );
    let logs = |words: &str| {
        let ran = host.wharfie(&format!("-p app logs --no-color {words}"));
        shape(&ran.succeeds().stdout)
    };
    let (stamp, prefix) = ("2026-01-01T00:00:00.000000000Z ".len(), "a-1  | ".len());
    assert_eq!(logs("--no-log-prefix"), (long, 3));
    assert_eq!(logs(""), (prefix + long, 3));
    assert_eq!(logs("--no-log-prefix -t"), (stamp + long, 3));
    assert_eq!(logs("--no-log-prefix -f"), (long, 3));
    // The preceding lines have the same timestamp, because they were read together.
    let last = host.wharfie("-p app logs --no-log-prefix --tail 1 -f");
    assert_eq!(last.succeeds().stdout, "last\n");
    // A run's unterminated last line is not joined to the next run's output.
    host.wharfie("-p app start").succeeds();
    eventually("the second run has spoken", || {
        match logs("--no-log-prefix") {
            (_, 6) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn the_success_of_a_migration_does_not_abort_the_test_that_waits_for_it() {
    let host = Host::new();
    let file = "services:
  migrate: {image: busybox:1.35, command: 'true'}
  other: {image: busybox:1.35, command: 'true'}
  test:
    image: busybox:1.35
    command: sh -c 'sleep 1; exit 7'
    depends_on: {migrate: {condition: service_completed_successfully}}
";
    for words in ["test", "--no-attach other"] {
        let ran = host.compose("app", file, &format!("up --exit-code-from test {words}"));
        ran.fails_with(7);
    }
}

#[test]
fn an_attached_up_reruns_a_completed_service_and_exits_with_it() {
    let host = Host::new();
    let file = format!(
        "{PATIENT}  test:\n    image: busybox:1.35\n    command: sh -c 'echo tested; test ! -e /project/fail'\n    volumes: ['.:/project']\n    depends_on: [good]\n"
    );
    for _ in 0..2 {
        host.compose("app", &file, "up test")
            .succeeds()
            .says("tested");
        assert_eq!(host.state("app-good-1").status, "running");
    }
    std::fs::write(host.path("app/fail"), "").unwrap();
    (host.compose("app", &file, "up --exit-code-from test")).fails_with(1);
}

#[test]
fn the_progress_display_is_complete_before_the_logs_begin() {
    let host = Host::new();
    let file = "services:
  first: {image: busybox:1.35, command: sleep 1}
  second: {image: busybox:1.35, command: echo ran, depends_on: {first: {condition: service_completed_successfully}}}";
    let ran = host.compose("app", file, "--progress tty up").succeeds();
    let (_, board) = ran.stderr.rsplit_once("[+] Running ").unwrap();
    assert!(board.starts_with("3/3"), "{ran}");
    host.wharfie("-p app down").succeeds();
}
