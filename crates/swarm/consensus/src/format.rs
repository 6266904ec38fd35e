//! Guards a rolling upgrade: checks that the swarm's state is written only in a format that the hosts with the older
//! release can read.

use skep_store::{Format, Needs, Refused, format};

use crate::handle::Consensus;

impl Consensus {
    /// Checks that every host reads the format that its role needs. The error names those that do not.
    pub(crate) fn may_write(&self, needed: Needs) -> Result<(), Refused> {
        let view = self.view();
        let written = view.needs();
        if needed.max(written) == written {
            return Ok(());
        }
        format::may_write(needed, written, self.inner.transport.readers(&view))
    }

    /// Returns the newest state format that this manager reads.
    pub fn own_format(&self) -> Format {
        self.inner.config.format
    }

    /// Returns the newest state format that every manager reads, and every worker that is not down. Only the leader
    /// hears from the workers.
    pub fn read_by_all(&self) -> Format {
        let readers = self.inner.transport.readers(&self.view());
        readers.into_iter().map(|reader| reader.reads).fold(self.inner.config.format, Format::min)
    }
}
