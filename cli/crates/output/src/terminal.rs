//! The user's terminal: its size, and modes that are always restored when the process exits.

use std::io;
use std::os::fd::AsFd;

use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
use parking_lot::Mutex;

/// The original terminal modes, saved for as long as they are changed.
static ORIGINAL: Mutex<Option<Termios>> = Mutex::new(None);

/// Guard that keeps standard input in a different mode until it is dropped.
pub struct RawMode(());

impl RawMode {
    /// Enters raw mode, which passes every key through and disables echo.
    ///
    /// # Errors
    ///
    /// Fails if standard input is not a terminal.
    pub fn enter() -> io::Result<Self> {
        Self::change(termios::cfmakeraw)
    }

    /// Only disables echo, for reading a password.
    ///
    /// # Errors
    ///
    /// Same as [`Self::enter`].
    pub fn without_echo() -> io::Result<Self> {
        Self::change(|modes| modes.local_flags.remove(LocalFlags::ECHO))
    }

    fn change(change: impl FnOnce(&mut Termios)) -> io::Result<Self> {
        let stdin = io::stdin();
        let original = termios::tcgetattr(stdin.as_fd())?;
        let mut changed = original.clone();
        change(&mut changed);
        termios::tcsetattr(stdin.as_fd(), SetArg::TCSANOW, &changed)?;
        ORIGINAL.lock().get_or_insert(original);
        Ok(Self(()))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the original terminal modes. Called before every exit of the process.
pub fn restore() {
    let original = ORIGINAL.lock().take();
    if let Some(original) = original {
        // The terminal may be gone.
        let _ = termios::tcsetattr(io::stdin().as_fd(), SetArg::TCSANOW, &original);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub columns: u16,
    pub rows: u16,
}

/// Returns the size of the terminal behind a descriptor, or `None` if it is not a terminal.
pub fn size(of: impl AsFd) -> Option<Size> {
    let size = window_size(of)?;
    (size.ws_col > 0 && size.ws_row > 0).then_some(Size {
        columns: size.ws_col,
        rows: size.ws_row,
    })
}

#[allow(unsafe_code)]
fn window_size(of: impl AsFd) -> Option<nix::libc::winsize> {
    use std::os::fd::AsRawFd;

    nix::ioctl_read_bad!(tiocgwinsz, nix::libc::TIOCGWINSZ, nix::libc::winsize);
    let mut size = nix::libc::winsize {
        ws_row: 0,
        ws_col: 0,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: TIOCGWINSZ writes one `winsize` through the pointer, which points to one that lives
    // until the call returns (ioctl_tty(2)); the descriptor is open as long as `of` is borrowed.
    unsafe { tiocgwinsz(of.as_fd().as_raw_fd(), &raw mut size) }.ok()?;
    Some(size)
}
