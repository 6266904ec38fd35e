//! A cache for values that are computed from one snapshot of the state (a view), so that all readers of that snapshot
//! compute each value only once.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The clones of a view share the cache. A change of the state starts an empty one.
#[derive(Clone, Default)]
pub(crate) struct Derived(Arc<Slot>);

/// A list that only grows, with one value of each type.
#[derive(Default)]
struct Slot {
    value: OnceLock<Arc<dyn Any + Send + Sync>>,
    next: OnceLock<Box<Slot>>,
}

impl Derived {
    pub(crate) fn get_or_compute<T: Any + Send + Sync>(&self, compute: impl Fn() -> T) -> Arc<T> {
        let mut slot = &*self.0;
        let mut computed: Option<Arc<T>> = None;
        loop {
            if slot.value.get().is_none() {
                // Computed outside the slot's lock, because `compute` may ask for another derived value.
                let value = computed.get_or_insert_with(|| Arc::new(compute())).clone();
                let _ = slot.value.set(value);
            }
            if let Some(Ok(value)) = slot.value.get().cloned().map(Arc::downcast) {
                return value;
            }
            slot = slot.next.get_or_init(Box::default);
        }
    }
}

/// The cache is no part of the state.
impl PartialEq for Derived {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Derived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// The value of one type that was last computed for any view of a store.
pub(crate) struct Latest<T>(Mutex<Option<Arc<T>>>);

impl<T> Latest<T> {
    pub(crate) fn empty() -> Self {
        Self(Mutex::new(None))
    }

    pub(crate) fn revise(&self, compute: impl FnOnce(Option<&T>) -> T) -> Arc<T> {
        let slot = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = slot().clone();
        let value = Arc::new(compute(earlier.as_deref()));
        *slot() = Some(value.clone());
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Store, View};

    #[test]
    fn a_value_is_computed_once_for_each_state() {
        let mut store = Store::new();
        let first = store.view().derived(View::index);
        let nested = store.view().derived(|view| view.derived(View::index).to_string());
        assert_eq!(*nested, "0");
        assert!(Arc::ptr_eq(&first, &store.view().derived(View::index)));
        store.apply(7, 1, &Batch::default()).unwrap();
        assert_eq!(*store.view().derived(View::index), 7);
    }
}
