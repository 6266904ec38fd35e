//! Fault injection for tests: aborts the code under test after a chosen system call that changes the disk, as if the
//! process had been killed there.

use std::cell::RefCell;
use std::io;

use crate::{Error, Result};

/// Returns true to end the work there. The product cleans nothing up after an error, so that equals a kill.
type Observer = Box<dyn FnMut() -> bool>;

thread_local! {
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

pub(crate) fn after_system_call(action: &'static str) -> Result<()> {
    if ["open", "examine", "list", "read", "encode"].iter().any(|harmless| action.starts_with(harmless)) {
        return Ok(());
    }
    // The observer is taken out while it runs, so that it can call the product.
    let Some(mut observer) = OBSERVER.take() else { return Ok(()) };
    let is_killed = observer();
    OBSERVER.set(Some(observer));
    if is_killed { Err(Error::Connection(io::ErrorKind::Interrupted.into())) } else { Ok(()) }
}

pub(super) fn observed<T>(observer: impl FnMut() -> bool + 'static, work: impl FnOnce() -> T) -> T {
    OBSERVER.set(Some(Box::new(observer)));
    let result = work();
    OBSERVER.set(None);
    result
}

/// Kills the work after its system call with this number, from 0. Returns false if it has ended before.
pub(super) fn is_killed_at(point: usize, work: impl FnOnce() -> Result<()>) -> bool {
    let mut points = 0..;
    match observed(move || points.next() == Some(point), work) {
        Ok(()) => false,
        Err(Error::Connection(cause)) if cause.kind() == io::ErrorKind::Interrupted => true,
        Err(error) => panic!("{error}"),
    }
}
