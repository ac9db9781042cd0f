//! The line that tells the user where a command's changes go.

use std::sync::{Arc, Once};

use wharfie_output as output;

/// A message that is printed at most once, however many clients share it.
#[derive(Clone, Debug)]
pub struct Notice {
    text: String,
    printed: Arc<Once>,
}

impl Notice {
    pub fn new(text: String) -> Self {
        Self {
            text,
            printed: Arc::new(Once::new()),
        }
    }

    /// Prints the message to standard error, unless it has been printed already.
    pub fn print(&self) {
        self.printed.call_once(|| output::note(&self.text));
    }
}
