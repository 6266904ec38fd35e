//! Updates the standby copies (asynchronous replicas) on this host's disk for one group of volumes, which must all show
//! the same moment. All functions block.
//!
//! During an update, each complete standby copy keeps a journal with which the update can be undone. A single record in
//! the engine's volume store commits the update for the whole group. So after a crash at any point, all copies in the
//! group still show the same moment.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::time::Duration;

use skep_agent::volumes::round::Failure;
use skep_engine::volume::{StandbyFolder, VolumeStore};
use skep_mirror::{Progress, Receiver, RoundKind};
use skep_model::Timestamp;
use tokio_util::sync::CancellationToken;

use super::link::{copy_failed, lost_thread, store_failed};

/// Takes the progress of a volume's first copy.
pub(super) type ShowProgress<'a> = &'a (dyn Fn(&str, Progress) + Sync);

struct Replica<S> {
    name: String,
    folder: StandbyFolder,
    receiver: Receiver<S>,
    bytes: u64,
}

/// After an error, drop this and call [`recover`] for each volume.
pub(super) struct StandbyCopies<S> {
    store: VolumeStore,
    standby_copies: Vec<Replica<S>>,
    /// Ends the streams, so that one volume's failure does not wait for the others.
    stop: CancellationToken,
}

/// Brings a standby to its last committed update. No [`StandbyCopies`] may have it open.
pub(super) fn recover(store: &VolumeStore, name: &str) -> Result<StandbyFolder, Failure> {
    let folder = store.standby_folder(name).map_err(store_failed)?;
    skep_mirror::recover(&folder.data, &folder.journal, folder.committed).map_err(copy_failed)?;
    Ok(folder)
}

impl<S: Read + Write> Replica<S> {
    fn is_whole(&self) -> bool {
        self.folder.committed > 0
    }

    fn round(&mut self, kind: RoundKind, show: Option<ShowProgress<'_>>) -> Result<(), Failure> {
        let show = show.filter(|_| !self.is_whole());
        let summary = self.receiver.round(kind, &mut |progress| {
            if let Some(show) = show {
                show(&self.name, progress);
            }
        });
        self.bytes = summary.map_err(copy_failed)?.total_bytes;
        Ok(())
    }
}

impl<S: Read + Write + Send> StandbyCopies<S> {
    /// `streams` lead to the home, by the volume's name.
    pub(super) fn open(
        store: VolumeStore,
        streams: Vec<(String, S)>,
        stop: CancellationToken,
    ) -> Result<Self, Failure> {
        let mut standby_copies = Vec::new();
        for (name, stream) in streams {
            let folder = recover(&store, &name)?;
            let receiver = Receiver::new(&folder.data, stream).map_err(copy_failed)?;
            standby_copies.push(Replica { name, folder, receiver, bytes: 0 });
        }
        Ok(Self { store, standby_copies, stop })
    }

    /// Begins an update: opens the journal of each standby that is whole.
    pub(super) fn begin(&mut self) -> Result<(), Failure> {
        for replica in &mut self.standby_copies {
            // The receiver would go on writing to the folder that it has opened.
            if self.store.standby_folder(&replica.name).map_err(store_failed)? != replica.folder {
                return Err(Failure::Broken(format!("the standby of the volume {} was made anew", replica.name)));
            }
            if replica.is_whole() {
                let number = replica.folder.committed + 1;
                replica.receiver.begin_update(&replica.folder.journal, number).map_err(copy_failed)?;
            }
        }
        Ok(())
    }

    /// Makes the update count. The freeze must have held.
    pub(super) fn commit(&mut self, moment: Timestamp, pause: Duration) -> Result<(), Failure> {
        let sizes: BTreeMap<_, _> =
            self.standby_copies.iter().map(|replica| (replica.name.clone(), replica.bytes)).collect();
        self.store.commit_standbys(&sizes, moment, pause).map_err(store_failed)?;
        for replica in &mut self.standby_copies {
            if replica.is_whole() {
                replica.receiver.commit().map_err(copy_failed)?;
            }
            replica.folder.committed += 1;
        }
        Ok(())
    }

    /// Copies all volumes at once, so that the freeze lasts only as long as the slowest takes.
    pub(super) fn round(&mut self, kind: RoundKind, show: Option<ShowProgress<'_>>) -> Result<(), Failure> {
        let stop = &self.stop;
        let outcomes: Vec<Result<(), Failure>> = std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for replica in &mut self.standby_copies {
                let round = move || replica.round(kind, show).inspect_err(|_| stop.cancel());
                let thread = std::thread::Builder::new().name("update-standby".to_owned()).spawn_scoped(scope, round);
                threads.push(thread.inspect_err(|_| stop.cancel()).ok());
            }
            let outcomes = threads.into_iter().map(|thread| thread?.join().ok());
            outcomes.map(|outcome| outcome.unwrap_or_else(|| Err(lost_thread()))).collect()
        });
        // The failure of one volume breaks the streams of the others.
        let failures = outcomes.into_iter().filter_map(Result::err);
        failures.min_by_key(|failure| matches!(failure, Failure::Broken(_))).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use skep_model::data::volume::Marker;
    use skep_model::{Labels, VolumeId};

    use super::*;

    const NAMES: [&str; 2] = ["data", "wal"];

    fn marker() -> Marker {
        Marker { id: VolumeId::from_bits(1), epoch: 2 }
    }

    /// A home and a standby of two volumes, each of which has one file.
    struct Hosts {
        root: tempfile::TempDir,
        store: VolumeStore,
    }

    impl Hosts {
        async fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            let store = VolumeStore::open(root.path(), skep_image::no_events()).await.unwrap();
            for name in NAMES {
                std::fs::create_dir(root.path().join(name)).unwrap();
                store.prepare_standby(name, &marker(), Labels::new()).unwrap();
            }
            Self { root, store }
        }

        /// The home refuses the last round of the volume `refused`.
        fn connect(&self, refused: Option<&'static str>) -> StandbyCopies<UnixStream> {
            let streams = NAMES.map(|name| {
                let (near, far) = UnixStream::pair().unwrap();
                let source = self.root.path().join(name);
                let consent = move |kind: RoundKind| match kind {
                    RoundKind::Last if refused == Some(name) => Err("refused".to_owned()),
                    RoundKind::Last | RoundKind::Live => Ok(()),
                };
                std::thread::spawn(move || skep_mirror::serve(&source, far, consent));
                (name.to_owned(), near)
            });
            StandbyCopies::open(self.store.clone(), streams.into(), CancellationToken::new()).unwrap()
        }

        /// Writes `text` on the home, and copies it without a commit.
        fn copy(&self, standby_copies: &mut StandbyCopies<UnixStream>, text: &str) -> Result<(), Failure> {
            NAMES.iter().for_each(|name| std::fs::write(self.root.path().join(name).join("file"), text).unwrap());
            standby_copies.begin()?;
            standby_copies.round(RoundKind::Live, None)?;
            standby_copies.round(RoundKind::Last, None)
        }

        fn recovered(&self) -> [String; 2] {
            NAMES.map(|name| std::fs::read_to_string(recover(&self.store, name).unwrap().data.join("file")).unwrap())
        }
    }

    #[tokio::test]
    async fn an_update_that_fails_for_one_volume_is_undone_for_all() {
        let hosts = Hosts::new().await;
        let mut standby_copies = hosts.connect(None);
        for text in ["first", "second", "third"] {
            hosts.copy(&mut standby_copies, text).unwrap();
            standby_copies.commit(Timestamp(1), Duration::ZERO).unwrap();
        }
        drop(standby_copies);
        let failure = hosts.copy(&mut hosts.connect(Some("wal")), "fourth").unwrap_err();
        assert_eq!(failure.into_text(), "refused");
        assert_eq!(hosts.recovered(), ["third"; 2]);
    }

    #[tokio::test]
    async fn a_standby_whose_folder_has_vanished_is_not_updated_over_the_old_connection() {
        let hosts = Hosts::new().await;
        let mut standby_copies = hosts.connect(None);
        hosts.copy(&mut standby_copies, "first").unwrap();
        standby_copies.commit(Timestamp(1), Duration::ZERO).unwrap();
        std::fs::rename(hosts.store.standby_folder("wal").unwrap().data, hosts.root.path().join("away")).unwrap();
        hosts.store.prepare_standby("wal", &marker(), Labels::new()).unwrap();
        assert!(hosts.copy(&mut standby_copies, "second").unwrap_err().into_text().contains("wal was made anew"));
    }

    #[tokio::test]
    async fn after_a_crash_the_record_alone_decides_whether_an_update_counts() {
        let hosts = Hosts::new().await;
        let mut standby_copies = hosts.connect(None);
        hosts.copy(&mut standby_copies, "first").unwrap();
        standby_copies.commit(Timestamp(1), Duration::ZERO).unwrap();
        hosts.copy(&mut standby_copies, "unrecorded").unwrap();
        drop(standby_copies);
        assert_eq!(hosts.recovered(), ["first"; 2]);

        let mut standby_copies = hosts.connect(None);
        hosts.copy(&mut standby_copies, "recorded").unwrap();
        let sizes = NAMES.map(|name| (name.to_owned(), 0)).into();
        hosts.store.commit_standbys(&sizes, Timestamp(2), Duration::ZERO).unwrap();
        standby_copies.standby_copies[0].receiver.commit().unwrap();
        drop(standby_copies);
        assert_eq!(hosts.recovered(), ["recorded"; 2]);
    }
}
