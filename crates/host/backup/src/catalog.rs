//! Two jobs that concern the backup storage as a whole, and no single volume: preparing the storage for backups, and
//! listing its snapshots.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use skep_model::data::backup::{IMAGES, RecoveryKey, Target};
use skep_os::locked;

use crate::error::{Error, ErrorKind, Result};
use crate::job::{Listing, Outcome, Repository};
use crate::lock::{Access, Lock};
use crate::losses;
use crate::repository::Session;
use crate::series::Series;
use crate::store::{Store, repositories};
use crate::watch::Watch;

/// Repositories that are read at the same time. Each snapshot is a request, so a listing mostly waits.
const READERS: usize = 8;

pub(crate) fn initialize(store: &Arc<dyn Store>, repository: &Repository, watch: &Watch) -> Result<Outcome> {
    let found = Series::find(store, repository, watch)?.and_then(|mut series| series.current.or(series.earlier.pop()));
    let was_created = found.is_none();
    let session = found.map_or_else(|| create_first(store, repository, watch), Ok)?;
    // A lock is written and removed even if another one refuses it.
    match Lock::take(&session, Access::Shared) {
        Err(error) if error.kind != ErrorKind::Locked => Err(error),
        _ => Ok(Outcome::Initialized { was_created }),
    }
}

fn create_first(store: &Arc<dyn Store>, Repository { name, password }: &Repository, watch: &Watch) -> Result<Session> {
    match repositories(&**store)?.iter().find(|other| *other != name) {
        Some(other) => Err(Error::new(
            ErrorKind::WrongKey,
            format!("it has the repository {other} but no {name} to check the key with, so it may hold other backups"),
        )),
        None => Session::create(store.clone(), name, password, watch),
    }
}

pub(crate) fn list(
    store: &Arc<dyn Store>,
    target: &Target,
    key: &RecoveryKey,
    names: &[String],
    watch: &Watch,
) -> Result<Outcome> {
    let names = if names.is_empty() {
        repositories(&**store)?.into_iter().filter(|name| name != IMAGES).collect()
    } else {
        names.to_vec()
    };
    let readers = READERS.min(names.len());
    let waiting = Mutex::new(names.into_iter());
    let listings = Mutex::new(BTreeMap::new());
    let next = || locked(&waiting).next();
    let read_all = || {
        while let Some(name) = next() {
            let series = Series::open(store, &Repository::new(key, &name), watch);
            let listing =
                series.and_then(|it| it.listing(if name == IMAGES { whole_images } else { Session::snapshots }));
            let listing = listing.map_err(|error| error.in_job(&format!("list the snapshots of {name} in {target}")));
            locked(&listings).insert(name, listing);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..readers {
            scope.spawn(read_all);
        }
    });
    watch.check()?;
    let repositories = std::mem::take(&mut *locked(&listings));
    Ok(Outcome::Catalog { repositories })
}

/// An image is saved only once. One whose data is lost counts as absent, so that the next backup saves it again.
fn whole_images(session: &Session) -> Result<Listing> {
    let mut listing = session.snapshots()?;
    if losses::hide(session)? {
        let broken = losses::broken(session, listing.snapshots.iter().map(|snapshot| &snapshot.id))?;
        listing.snapshots.retain(|snapshot| !broken.contains(&snapshot.id));
    }
    Ok(listing)
}
