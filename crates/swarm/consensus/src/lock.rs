//! Locks a mutex even if it is poisoned. The crate `os` has the same function, but this crate does not depend on `os`.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, also after a panic of its last holder. Critical sections only move whole values, so a panic leaves
/// none half changed.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
