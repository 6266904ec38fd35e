//! Limits the memory that planning one build may use. Without a limit, a short Dockerfile could fill the memory by
//! repeating a long variable.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::{Result, fail};

const MAX_MIB: usize = 64;

/// Its clones share one count.
#[derive(Clone, Default)]
pub(crate) struct Budget(Arc<AtomicUsize>);

impl Budget {
    pub(crate) fn spend(&self, bytes: usize) -> Result<()> {
        if self.0.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_MIB << 20 {
            return fail(format!("with its variables filled in, the Dockerfile takes more than {MAX_MIB} MiB"));
        }
        Ok(())
    }
}
