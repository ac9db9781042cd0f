//! The causes of an error: walks them, and prints them on one line.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

/// Returns an error and its causes, including those that an I/O error wraps.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        if let Some(shared) = error.downcast_ref::<Arc<io::Error>>() {
            return Some(&**shared as &(dyn Error + 'static));
        }
        // The `source` of an I/O error skips the error that it wraps.
        match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped as &(dyn Error + 'static)),
            None => error.source(),
        }
    })
}

/// Returns whether an error means that the host lacks a resource, or is broken.
#[cfg(target_os = "linux")]
pub fn is_host_failure(error: &io::Error) -> bool {
    use io::ErrorKind::{OutOfMemory, QuotaExceeded, StorageFull};

    matches!(error.kind(), StorageFull | QuotaExceeded | OutOfMemory)
        || matches!(
            error.raw_os_error(),
            Some(libc::EIO | libc::EUCLEAN | libc::EMFILE | libc::ENFILE)
        )
}

/// Displays `error: cause: cause of the cause`. A cause that the text already contains is omitted.
pub struct ErrorChain<'a>(pub &'a dyn Error);

impl fmt::Display for ErrorChain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = self.0.to_string();
        let mut next = self.0.source();
        while let Some(cause) = next {
            let cause_text = cause.to_string();
            if !text.contains(&cause_text) {
                text = format!("{text}: {cause_text}");
            }
            next = cause.source();
        }
        f.write_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Layer {
        text: &'static str,
        source: std::io::Error,
    }

    #[test]
    fn causes_follow_after_colons_and_none_is_repeated() {
        let check = |text: &'static str, expected: &str| {
            let source = std::io::Error::other("disk on fire");
            assert_eq!(ErrorChain(&Layer { text, source }).to_string(), expected);
        };
        check("cannot read it", "cannot read it: disk on fire");
        check("disk on fire in rack 2", "disk on fire in rack 2");
    }
}
