//! Programs that run next to a test.

use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Host;

/// A program that is terminated when this value is dropped.
pub(crate) struct Background(Child);

impl Host {
    /// Starts a program on the host, and does not wait for it. Its errors appear in the test's output.
    pub(crate) fn spawn(&self, program: &str, args: &[&str]) -> Background {
        let mut command = self.command(program);
        let child = command.args(args).stdout(Stdio::null()).spawn();
        Background(child.expect("the program starts"))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // The child is timeout(1), which passes the signal on to its process group.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}
