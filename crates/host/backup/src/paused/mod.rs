//! Paused backups: they capture a volume at one instant by briefly freezing the containers that write to it. They need
//! neither a file system snapshot nor a full copy of the volume.
//!
//! 1. While the containers still run, one or more passes over the volume upload the *settled* files. A file is settled
//!    if any later change will show in its metadata. A pass writes no snapshot, only a temporary list of the files.
//! 2. While the containers are frozen, `capture.rs` compares the volume with that list. It makes a local copy of every
//!    file that is new, changed or not yet uploaded.
//! 3. The snapshot is built from the last pass and the copies. Nothing reads the volume after the thaw.

mod capture;
mod copy;
mod list;

use std::fs::File;
use std::io::{Cursor, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::FileType;
use skep_mirror::SETTLING_TIME;
use skep_model::Timestamp;

use self::capture::{Captured, MANIFEST, capture};
use self::list::{Held, ListReader, ListWriter, Record, Uploaded};
use crate::archive::{Content, Item, Parent, Pass, archive};
use crate::context::Context;
use crate::error::{Error, ErrorKind, Result};
use crate::input::Input;
use crate::job::{Event, Phase, Signal};
use crate::repository::Session;
use crate::scratch::{Scratch, unusable};
use crate::snapshot::{Archived, DATA_FOLDER};
use crate::volume::{Volume, buffered};
use crate::walk::Writers;

/// Name of the list of the last pass's entries.
const UPLOADED: &str = "uploaded";
const MAX_PASSES: usize = 5;
/// Bytes that are copied in the time that it takes to open a file.
const COST_OF_A_FILE: u64 = 32 << 10;
/// Size of changed files that needs no further pass, because it is copied within a tenth of a second.
const SMALL_REST: u64 = 32 << 20;

/// Returns the stored data, and the moment of the freeze.
pub(crate) fn save(
    session: &Session,
    mut volume: Volume,
    scratch: Scratch,
    mut input: Input,
    context: &Context,
) -> Result<(Archived, Timestamp)> {
    let last_pass = context.in_background(|| prepare(session, &mut volume, &scratch))?;
    // The run's other jobs may need this one's connection before the freeze can begin.
    session.backend.store.set_idle(true);
    context.announce(Event::Prepared);
    let Signal::Frozen { moment } = input.signal()? else { return Err(thawed_early()) };

    let captured = capture(&volume, &scratch, uploaded(&scratch, last_pass.as_ref())?, &context.watch)?;
    drop(volume);
    if input.has_more() {
        return Err(thawed_early());
    }
    context.announce(Event::Captured);
    if input.signal()? != Signal::Thawed {
        return Err(thawed_early());
    }
    session.backend.store.set_idle(false);
    Ok((context.in_background(|| finish(session, scratch, last_pass, &captured))?, moment))
}

fn thawed_early() -> Error {
    Error::new(ErrorKind::Pause, "the pause ended before the changed files were copied")
}

/// Uploads what it can while the writers run, and returns the last pass.
fn prepare(session: &Session, volume: &mut Volume, scratch: &Scratch) -> Result<Option<Archived>> {
    let mut last_pass = None;
    let mut costs = Vec::new();
    let rest = loop {
        let began = Instant::now();
        if volume.tracks_changes() {
            last_pass = Some(upload_settled(session, volume, scratch, last_pass.as_ref())?);
        }
        let rest = survey(volume, uploaded(scratch, last_pass.as_ref())?)?;
        costs.push(rest.cost);
        if last_pass.is_none() || !is_worth_another_pass(&costs) {
            break rest;
        }
        // The files that this pass has skipped may settle.
        while began.elapsed() < SETTLING_TIME {
            session.backend.watch.step()?;
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    // A backup that cannot fit fails before any task is frozen.
    if let Err(error) = scratch.ensure_room(rest.room)
        && !copy::can_clone(scratch)
    {
        return Err(unusable(&scratch.path, &error));
    }
    Ok(last_pass)
}

/// Decides by the cost of the rest after each pass so far. Passes go on while each saves a quarter.
fn is_worth_another_pass(costs: &[u64]) -> bool {
    match *costs {
        [.., last] if last < SMALL_REST || costs.len() >= MAX_PASSES => false,
        [.., before, last] => last <= before - before / 4,
        _ => true,
    }
}

fn upload_settled(
    session: &Session,
    volume: &mut Volume,
    scratch: &Scratch,
    earlier: Option<&Archived>,
) -> Result<Archived> {
    volume.sync()?;
    let mut list = Some(ListWriter::create(&scratch.path.join(UPLOADED))?);
    let mut live = volume.live_items();
    let mut next_item = move || -> Result<Option<Item>> {
        while let Some((entry, item)) = live.next().transpose()? {
            // A file that is changing will be copied in the freeze anyway.
            if let Some(list) = list.as_mut().filter(|_| entry.is_settled || entry.stat.kind() == FileType::Directory) {
                list.push(&Record { entry, held: Held::Elsewhere })?;
                return Ok(Some(item));
            }
        }
        list.take().map_or(Ok(()), ListWriter::finish).map(|()| None)
    };
    let pass = Pass {
        phase: Phase::Preparing,
        top: DATA_FOLDER,
        parent: earlier.map_or(Parent::Newest, Parent::Pass),
        items: Box::new(std::iter::from_fn(move || next_item().transpose())),
        count: Box::new(volume.counter()),
    };
    archive(session, pass)
}

fn uploaded(scratch: &Scratch, last_pass: Option<&Archived>) -> Result<Uploaded> {
    Uploaded::new(last_pass.map(|_| ListReader::open(&scratch.path.join(UPLOADED))).transpose()?)
}

/// The files that a freeze would have to copy.
#[derive(Default)]
struct Rest {
    room: u64,
    /// A measure of the time, in bytes.
    cost: u64,
}

/// Finds the rest. It also brings the inodes into the kernel's cache, which shortens the freeze.
fn survey(volume: &Volume, mut uploaded: Uploaded) -> Result<Rest> {
    let mut rest = Rest::default();
    for found in volume.walk(Writers::Running) {
        let found = found?;
        if uploaded.take_unchanged(&found)?.is_none() && found.stat.kind() == FileType::RegularFile {
            rest.room += found.room;
            rest.cost += found.room + COST_OF_A_FILE;
        }
    }
    Ok(rest)
}

/// Stores the entries of the manifest.
fn finish(session: &Session, scratch: Scratch, last_pass: Option<Archived>, captured: &Captured) -> Result<Archived> {
    let last_pass = match last_pass {
        Some(pass) if captured.changed_entries == 0 => return Ok(pass),
        other => other,
    };
    let folder = scratch.path.clone();
    let records = ListReader::open(&folder.join(MANIFEST))?;
    let total_bytes = captured.total_bytes;
    let pass = Pass {
        phase: Phase::Saving,
        top: DATA_FOLDER,
        parent: last_pass.as_ref().map_or(Parent::None, Parent::Pass),
        items: Box::new(records.map(move |record| item_of(record?, &folder))),
        count: Box::new(move || Some(total_bytes)),
    };
    archive(session, pass)
}

fn item_of(Record { entry, held }: Record, folder: &Path) -> Result<Item> {
    let content: Content = match held {
        // rustic_core asks for this content only if it could not load the last pass's tree.
        Held::Elsewhere => Box::new(|_| {
            Err(Error::new(ErrorKind::Unavailable, "the list of the files uploaded before the pause cannot be read"))
        }),
        Held::Inline(bytes) => {
            let mut reader = Cursor::new(bytes);
            Box::new(move |buffer| reader.read(buffer).map_err(Error::internal))
        }
        Held::Copy(name) => {
            let path = folder.join(name);
            let mut reader = buffered(File::open(&path).map_err(|error| unusable(&path, &error))?, entry.stat.size);
            Box::new(move |buffer| reader.read(buffer).map_err(|error| unusable(&path, &error)))
        }
    };
    entry.to_item(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_are_repeated_while_they_shrink_a_large_rest() {
        let goes_on = |mebibytes: &[u64]| is_worth_another_pass(&Vec::from_iter(mebibytes.iter().map(|mib| mib << 20)));
        assert!(goes_on(&[32]) && goes_on(&[400, 300]) && goes_on(&[8000, 4000, 2000, 1000]));
        assert!(!goes_on(&[31]) && !goes_on(&[400, 31]), "the rest is small");
        assert!(!goes_on(&[400, 301]) && !goes_on(&[400, 900]), "the writers keep up");
        assert!(!goes_on(&[16000, 8000, 4000, 2000, 1000]), "the number of passes has a limit");
    }
}
