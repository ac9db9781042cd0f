//! Keeps the results of searches for as long as a state does not change.
//!
//! Any change discards all of them, so nobody lists what a result depends on. They are no part of the state's value:
//! a copy starts without them, and a comparison ignores them.

use std::any::Any;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::State;

type Results = Vec<Box<dyn Any + Send>>;

/// At most one value of each type.
#[derive(Debug, Default)]
pub(super) struct Memo {
    /// The lock only keeps the state `Sync`.
    results: Mutex<Results>,
    is_off: bool,
}

impl Memo {
    /// Returns a memo that keeps nothing. A kept result would hide its [reads](super::reads) from the next caller.
    pub(super) fn off() -> Self {
        Self {
            is_off: true,
            ..Self::default()
        }
    }

    pub(super) fn clear(&mut self) {
        *self = self.clone();
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take<T: Any>(&self) -> Option<Box<T>> {
        let mut results = self.results();
        let index = results.iter().position(|known| known.is::<T>())?;
        results.swap_remove(index).downcast().ok()
    }
}

impl Clone for Memo {
    fn clone(&self) -> Self {
        Self {
            is_off: self.is_off,
            ..Self::default()
        }
    }
}

impl PartialEq for Memo {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl State {
    /// Calls `search` with what earlier searches have stored in a `T`, which must depend on nothing but the state. A
    /// nested or concurrent call starts with an empty `T`.
    pub(crate) fn with_memo<T: Any + Default + Send, R>(
        &self,
        search: impl FnOnce(&mut T) -> R,
    ) -> R {
        let mut known = self.memo.take::<T>().unwrap_or_default();
        let result = search(&mut known);
        if !self.memo.is_off {
            let mut results = self.memo.results();
            results.retain(|other| !other.is::<T>());
            results.push(known);
        }
        result
    }

    /// Returns a copy that repeats every search.
    #[cfg(any(test, feature = "testing"))]
    pub fn without_memo(&self) -> Self {
        Self {
            memo: Memo::off(),
            ..self.clone()
        }
    }
}
