//! In-memory cache of the pack files that hold a snapshot's trees. restic stores each folder as a tree, so without the
//! cache a walk would cost one request for each folder.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rustic_core::Id;
use skep_os::locked;

use crate::error::Result;

/// A pack of trees has about 4 MiB.
const MAX_BYTES: usize = 16 << 20;
/// Downloads of one pack. A walk that jumps between more packs than fit would otherwise fetch one for each folder.
const MAX_DOWNLOADS: u32 = 8;

#[derive(Default)]
pub(crate) struct TreeCache {
    /// The most recently used pack comes last.
    packs: Mutex<VecDeque<(Id, Bytes)>>,
    /// A pack's count is locked during its download, so that other readers of that pack wait for it.
    downloads: Mutex<HashMap<Id, Arc<Mutex<u32>>>>,
}

impl TreeCache {
    /// Returns the whole pack, or `None` if the caller should fetch only its part.
    pub(crate) fn get(&self, id: &Id, download: impl FnOnce() -> Result<Bytes>) -> Result<Option<Bytes>> {
        let downloads = locked(&self.downloads).entry(*id).or_default().clone();
        let mut downloads = locked(&downloads);
        let pack = match self.take(id) {
            Some(pack) => pack,
            None if *downloads == MAX_DOWNLOADS => return Ok(None),
            None => {
                *downloads += 1;
                download()?
            }
        };
        let mut packs = locked(&self.packs);
        let mut bytes = pack.len() + packs.iter().map(|(_, other)| other.len()).sum::<usize>();
        while bytes > MAX_BYTES
            && let Some((_, oldest)) = packs.pop_front()
        {
            bytes -= oldest.len();
        }
        packs.push_back((*id, pack.clone()));
        Ok(Some(pack))
    }

    fn take(&self, id: &Id) -> Option<Bytes> {
        let mut packs = locked(&self.packs);
        let position = packs.iter().rposition(|(held, _)| held == id)?;
        packs.remove(position).map(|(_, pack)| pack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_that_fit_are_fetched_once_and_others_a_few_times() {
        let half = Bytes::from(vec![0; MAX_BYTES / 2]);
        let downloads = |packs: u8| {
            let (cache, mut count) = (TreeCache::default(), 0);
            for number in (0..packs).cycle().take(1000) {
                let download = || {
                    count += 1;
                    Ok(half.clone())
                };
                cache.get(&Id::new([number; 32]), download).unwrap();
            }
            count
        };
        assert_eq!([downloads(2), downloads(3)], [2, 3 * MAX_DOWNLOADS]);
    }
}
