//! The lowest speed that a registry may send at: one that trickles would occupy a download slot for ever.

use std::time::Duration;

use tokio::time::Instant;

/// No shorter than the silence that is allowed between two bytes.
const WINDOW: Duration = super::STALL_TIMEOUT;
/// 1 KiB a second: less than any line in use.
const MIN_WINDOW_BYTES: u64 = 1024 * WINDOW.as_secs();

/// Counts the bytes of the current window.
pub struct ThroughputGuard {
    window_start: Instant,
    bytes: u64,
}

impl ThroughputGuard {
    pub fn start() -> Self {
        Self {
            window_start: Instant::now(),
            bytes: 0,
        }
    }

    /// Counts received bytes. Returns false when a window ends that has brought too few.
    pub fn is_sufficient(&mut self, received: usize) -> bool {
        self.bytes += received as u64;
        if self.window_start.elapsed() < WINDOW {
            return true;
        }
        let is_sufficient = self.bytes >= MIN_WINDOW_BYTES;
        *self = Self::start();
        is_sufficient
    }
}
