//! Tests of a change of the recovery key, and of the further repositories that it gives a volume.

use std::fs;
use std::path::PathBuf;

use skep_backup::{Action, ErrorKind, Expiry, Outcome, Repository, Result, Source};
use skep_model::data::backup::{RecoveryKey, Retention, SWARM_STATE, Snapshot, later_folder};

use crate::files::{assert_same, files_in, noise};
use crate::fixture::{Fixture, NAME, assert_fails, execute, output_of};

impl Fixture {
    fn add_key(&self, new: &RecoveryKey) -> Result<Outcome> {
        self.run(Action::AddKey { old: self.key.clone(), new: new.clone() })
    }

    fn remove_other_keys(&self) -> Vec<String> {
        match self.run(Action::RemoveOtherKeys { key: self.key.clone() }).unwrap() {
            Outcome::KeyChanged { problems } => problems,
            other => panic!("{other:?}"),
        }
    }

    /// Takes each step twice, as a new leader may. Returns the warnings.
    pub(crate) fn change_key(&mut self) -> Vec<String> {
        let new = RecoveryKey::new(rand::random());
        self.add_key(&new).unwrap();
        self.add_key(&new).unwrap();
        self.key = new;
        self.remove_other_keys();
        self.remove_other_keys()
    }

    /// Runs `work` as somebody who has another key.
    pub(crate) fn with_key<T>(&mut self, key: &RecoveryKey, work: impl FnOnce(&Self) -> T) -> T {
        let own = std::mem::replace(&mut self.key, key.clone());
        let result = work(self);
        self.key = own;
        result
    }

    fn newest_folder(&self) -> String {
        later_folder(NAME, &self.repository().password)
    }

    fn in_target(&self, folder: &str) -> PathBuf {
        self.path("target").join(folder)
    }

    fn point_restic_at_newest_folder(&mut self) {
        let (target, _) = self.restic_arguments[1].rsplit_once(NAME).unwrap();
        self.restic_arguments[1] = format!("{target}{}", self.newest_folder());
    }

    fn back_up_file(&self, name: &str) -> Snapshot {
        self.write(name, noise(5000));
        self.back_up_live().unwrap()
    }
}

/// It works on every kind of target. `while_both_exist` runs when restic's arguments name the later repository.
pub(crate) fn change_key_and_outlive_the_first_repository(
    fixture: &mut Fixture,
    while_both_exist: impl Fn(&mut Fixture),
) {
    let (old_key, earlier) = (fixture.key.clone(), fixture.back_up_file("monday"));
    let old_master = output_of(&mut fixture.restic(&["cat", "masterkey"]));
    assert_eq!(fixture.change_key(), [""; 0]);
    let later = fixture.back_up_file("friday");
    assert!(fixture.snapshots().ends_with(&[earlier.clone(), later.clone()]));
    assert!(fixture.restore(&earlier, "earlier").unwrap().join("monday").exists());
    fixture.with_key(&old_key, |leaver| assert_fails(leaver.verify(&earlier, None), ErrorKind::WrongKey, "newest"));
    fixture.check_by_restic();

    fixture.point_restic_at_newest_folder();
    assert_ne!(output_of(&mut fixture.restic(&["cat", "masterkey"])), old_master);
    while_both_exist(fixture);

    fixture.keep_last().unwrap();
    assert_eq!(fixture.snapshots(), std::slice::from_ref(&later));
    assert_same(&fixture.path("volume"), &fixture.restore(&later, "later").unwrap());
    fixture.check_by_restic();
}

#[test]
fn neither_an_old_key_nor_a_master_key_taken_with_it_decrypts_later_backups() {
    for is_by_sftp in [false, true] {
        let mut fixture = Fixture::new();
        if is_by_sftp {
            fixture.start_sftp();
        }
        fixture.back_up_file("sunday");
        let key_file = files_in(&fixture.in_target(NAME).join("keys")).remove(0);
        let (old_key, old_master) = (fixture.key.clone(), fs::read(&key_file).unwrap());
        change_key_and_outlive_the_first_repository(&mut fixture, |fixture| {
            let copy = fixture.in_target(&fixture.newest_folder()).join("keys").join(key_file.file_name().unwrap());
            fs::write(&copy, &old_master).unwrap();
            let tried = fixture.with_key(&old_key, |leaver| leaver.restic(&["snapshots"]).output().unwrap());
            let said = String::from_utf8_lossy(&tried.stderr);
            assert!(!tried.status.success() && said.contains("ciphertext verification failed"), "{said}");
            fs::remove_file(copy).unwrap();
        });
        let left = fs::read_dir(fixture.in_target(NAME)).unwrap().map(|entry| entry.unwrap().path());
        assert_eq!(Vec::from_iter(left), [fixture.in_target(&fixture.newest_folder())]);
    }
}

#[test]
fn the_retention_counts_the_snapshots_of_all_keys_and_the_target_outlives_its_first_repositories() {
    let mut fixture = Fixture::new();
    let (mut snapshots, mut keys) = (Vec::new(), Vec::new());
    for name in ["one", "two", "three"] {
        snapshots.extend([fixture.back_up_file(name), fixture.back_up_live().unwrap()]);
        keys.insert(0, fixture.key.clone());
        fixture.change_key();
    }
    fixture.forget(Retention { last: 3, ..Retention::default() }, Vec::new(), false).unwrap();
    assert_eq!(fixture.snapshots(), snapshots[3..]);
    let newest = fixture.back_up_file("four");
    fixture.forget(Retention { last: 1, ..Retention::default() }, vec![snapshots[3].id.clone()], false).unwrap();
    assert_eq!(fixture.snapshots(), [snapshots[3].clone(), newest]);
    assert_eq!(fs::read_dir(fixture.in_target(NAME)).unwrap().count(), 2);
    fixture.verify(&snapshots[3], None).unwrap();

    let state = Repository::new(&fixture.key, SWARM_STATE);
    let mut job = fixture.backup_job(Source::Live { folder: fixture.path("volume"), moment: fixture.next_moment() });
    let Action::Backup { repository, .. } = &mut job.action else { panic!("{job:?}") };
    *repository = state.clone();
    execute(&job, std::io::empty()).unwrap();
    let expiry = Expiry { retention: Retention::USUAL, owner: String::new(), keep: Vec::new(), gives_up_broken: false };
    fixture.run(Action::Forget { repository: state, expiry }).unwrap();
    assert!(!fixture.in_target(SWARM_STATE).join("config").exists());
    assert_eq!(fixture.init(), Ok(Outcome::Initialized { was_created: false }));
    assert_eq!(fixture.run(Action::FormerKeys { key: fixture.key.clone() }), Ok(Outcome::FormerKeys(keys)));
    fs::remove_dir_all(fixture.in_target(NAME)).unwrap();
    fixture.back_up_live().expect("the target is still the swarm's");
}

#[test]
fn a_former_key_is_refused_and_the_key_of_a_failed_change_is_removed() {
    let mut fixture = Fixture::new();
    let (first, snapshot) = (fixture.key.clone(), fixture.back_up_file("rows"));
    fixture.change_key();
    assert_fails(fixture.add_key(&first), ErrorKind::Invalid, "have had this key before");

    let refused = RecoveryKey::new([3; 32]);
    fixture.add_key(&refused).unwrap();
    fixture.remove_other_keys();
    fixture.with_key(&refused, |other| assert_fails(other.verify(&snapshot, None), ErrorKind::WrongKey, "newest"));
    assert_eq!(fixture.run(Action::FormerKeys { key: refused }), Ok(Outcome::FormerKeys(Vec::new())));
    fixture.verify(&snapshot, None).unwrap();
}

#[test]
fn a_repository_that_is_made_during_a_change_gets_the_new_key() {
    let mut fixture = Fixture::new();
    let new = RecoveryKey::new([3; 32]);
    fixture.add_key(&new).unwrap();
    let snapshot = fixture.back_up_file("rows");
    fixture.key = new;
    fixture.remove_other_keys();
    assert_eq!(fixture.snapshots(), [snapshot]);
}

#[test]
fn a_repository_without_its_config_keeps_nobody_from_the_others_and_stays_until_it_is_given_up() {
    outlive_damage("config");
}

#[test]
fn a_repository_without_its_keys_keeps_nobody_from_the_others_and_stays_until_it_is_given_up() {
    outlive_damage("keys");
}

/// Each case needs a process: the threads of `rustic_core`'s pool keep the mounts of the first fixture.
fn outlive_damage(lost: &str) {
    let mut fixture = Fixture::new();
    let earlier = fixture.back_up_file("monday");
    fixture.change_key();
    fixture.back_up_file("friday");
    fs::rename(fixture.in_target(NAME).join(lost), fixture.path("lost")).unwrap();

    assert!(fixture.change_key().concat().contains("shop_db is damaged"));
    let newest = fixture.back_up_file("saturday");
    fixture.verify(&newest, None).unwrap();
    assert_fails(fixture.verify(&earlier, None), ErrorKind::Damaged, lost);
    assert_fails(fixture.keep_last(), ErrorKind::Damaged, "--give-up shop_db");
    let listing = fixture.catalog(&[NAME]).remove(0).1.unwrap();
    assert_eq!((listing.snapshots, listing.damaged), (vec![newest.clone()], vec![earlier.id]));

    fixture.forget(Retention::USUAL, Vec::new(), true).unwrap();
    assert_eq!(fixture.snapshots(), [newest]);
}

#[test]
fn nothing_is_removed_while_a_snapshot_that_stays_in_another_repository_lacks_data() {
    let mut fixture = Fixture::new();
    fixture.back_up_file("monday");
    fixture.change_key();
    fixture.back_up_file("friday");
    fs::remove_dir_all(fixture.in_target(&fixture.newest_folder()).join("index")).unwrap();
    let before = files_in(&fixture.path("target"));
    assert_eq!(fixture.keep_last().unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(files_in(&fixture.path("target")), before);
}
