//! Changes the *recovery key*, the password of the swarm's backups, in all restic repositories of one backup storage
//! (ADR 0056).
//!
//! Both steps can be repeated, and either the old or the new key opens every repository at any moment.

use std::sync::Arc;

use rustic_core::FileType;
use rustic_core::repofile::KeyFile;
use skep_model::data::backup::{Credential, RecoveryKey, SWARM_STATE};

use crate::cipher::{Cipher, KEY_OWNER, derived_master, key_file, opens};
use crate::error::{Error, ErrorKind, Result};
use crate::job::Outcome;
use crate::repository::Session;
use crate::series;
use crate::store::{Store, repositories};
use crate::watch::Watch;

/// Gives each repository a key file for `new`.
pub(crate) fn add(store: &Arc<dyn Store>, old: &RecoveryKey, new: &RecoveryKey, watch: &Watch) -> Result<Outcome> {
    let former = [vec![old.clone()], former_keys(&**store, old)?].concat();
    if former.contains(new) {
        return Err(Error::invalid("the backups have had this key before: use a new one"));
    }
    let mut opener = Opener { store, key: new, former, watch, problems: Vec::new() };
    opener.check_is_own_target()?;
    store_former_keys(&**store, new, &opener.former)?;
    opener.admit_key()?;
    Ok(Outcome::KeyChanged { problems: opener.problems })
}

/// Removes skep's key files of all other keys. A repository that was made during the change first gets one for `key`.
pub(crate) fn remove_others(store: &Arc<dyn Store>, key: &RecoveryKey, watch: &Watch) -> Result<Outcome> {
    let mut opener = Opener { store, key, former: former_keys(&**store, key)?, watch, problems: Vec::new() };
    opener.check_is_own_target()?;
    let key_files = opener.admit_key()?;
    // The list of a change that has failed would give the present key away.
    let lists = store.files(&list_folder())?.into_iter().map(|list| format!("{}/{}", list_folder(), list.name));
    let mut paths = key_files.into_iter().chain(lists.filter(|path| *path != list_path(key)));
    match paths.try_for_each(|path| watch.step().and_then(|()| store.remove(&path))) {
        Err(error) if error.kind == ErrorKind::Denied => opener.problems.push(format!(
            "The target allows no deletion ({error}). So the old key still opens the earlier backups, but no later one."
        )),
        other => other?,
    }
    Ok(Outcome::KeyChanged { problems: opener.problems })
}

/// Opens repositories with whichever of the swarm's keys fits.
struct Opener<'a> {
    store: &'a Arc<dyn Store>,
    key: &'a RecoveryKey,
    /// The newest comes first.
    former: Vec<RecoveryKey>,
    watch: &'a Watch,
    /// Sentences on the repositories that other keys go on opening.
    problems: Vec<String>,
}

impl Opener<'_> {
    /// Fails for an empty mount point, and if another swarm has changed the key.
    fn check_is_own_target(&self) -> Result<()> {
        let (opened, closed) = self.open(SWARM_STATE)?;
        match closed.into_iter().find(|(_, error)| opened.is_empty() || error.kind == ErrorKind::WrongKey) {
            Some((_, error)) => Err(error),
            None if opened.is_empty() => {
                Err(Error::new(ErrorKind::NoRepository, format!("the target lacks the repository {SWARM_STATE}")))
            }
            None => Ok(()),
        }
    }

    /// Lets the key open every repository. Returns the paths of skep's other key files.
    fn admit_key(&mut self) -> Result<Vec<String>> {
        let mut others = Vec::new();
        for name in repositories(&**self.store)? {
            let (opened, closed) = self.open(&name)?;
            for session in opened {
                others.extend(self.admit_to(&session, &self.key.restic_password(&name))?);
            }
            self.problems.extend(closed.into_iter().map(|(folder, error)| match error.kind {
                ErrorKind::WrongKey => {
                    format!("The repository {folder} has a key that this swarm never had, and keeps it.")
                }
                _ => format!("The repository {folder} is damaged, and keeps its key: {error}."),
            }));
        }
        Ok(others)
    }

    fn admit_to(&mut self, session: &Session, password: &Credential) -> Result<Vec<String>> {
        let backend = &session.backend;
        let (mut has_key, mut others, mut foreign) = (false, Vec::new(), 0);
        for (id, _) in backend.ids(FileType::Key)? {
            match serde_json::from_slice::<KeyFile>(&backend.get(FileType::Key, &id, None)?) {
                Ok(file) if file.username.as_deref() != Some(KEY_OWNER) => foreign += 1,
                Ok(file) if opens(&file, password.expose())? => has_key = true,
                Ok(_) => others.push(backend.path(FileType::Key, &id)),
                Err(_) => foreign += 1,
            }
        }
        if !has_key {
            backend.add(FileType::Key, key_file(session.master(), password.expose())?)?;
        }
        if foreign > 0 {
            let folder = &backend.folder;
            self.problems
                .push(format!("The repository {folder} has {foreign} more keys, which stay: see `restic key list`."));
        }
        Ok(others)
    }

    /// Returns a volume's repositories: the open ones, and those that are damaged or that no key fits.
    fn open(&self, name: &str) -> Result<(Vec<Session>, Vec<Closed>)> {
        let keys = std::iter::once(self.key).chain(&self.former);
        let passwords = Vec::from_iter(keys.map(|key| key.restic_password(name)));
        let (mut opened, mut closed) = (Vec::new(), Vec::new());
        // Only the last two keys can have begun a repository just now.
        for folder in series::folders(&**self.store, name, &passwords[..passwords.len().min(2)])? {
            let mut attempts = passwords.iter().map(|it| Session::open(self.store.clone(), &folder, it, self.watch));
            let fitting = attempts.find(|it| !it.as_ref().is_err_and(|error| error.kind == ErrorKind::WrongKey));
            match fitting.unwrap_or_else(|| Err(Error::wrong_key())) {
                Ok(session) => opened.extend(session),
                Err(error) if matches!(error.kind, ErrorKind::WrongKey | ErrorKind::Damaged) => {
                    closed.push((folder, error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((opened, closed))
    }
}

/// The folder of a repository, and the reason why it does not open.
type Closed = (String, Error);

/// Returns the keys that `key` has replaced, the newest first. The states that were saved under them need them.
pub(crate) fn former_keys(store: &dyn Store, key: &RecoveryKey) -> Result<Vec<RecoveryKey>> {
    let Some(sealed) = store.read(&list_path(key), None)? else { return Ok(Vec::new()) };
    let list = list_cipher(key)?.open(&sealed).and_then(|text| serde_json::from_slice(&text).ok());
    list.ok_or_else(|| Error::damaged(format!("{} cannot be decrypted", list_path(key))))
}

/// An SFTP server replaces no file, so the list of an earlier attempt stays if it is right, and is removed otherwise.
fn store_former_keys(store: &dyn Store, key: &RecoveryKey, former: &[RecoveryKey]) -> Result<()> {
    let stored = former_keys(store, key)?;
    if stored == former {
        return Ok(());
    }
    if !stored.is_empty() {
        store.remove(&list_path(key))?;
    }
    let text = serde_json::to_vec(former).map_err(Error::internal)?;
    store.write(&list_path(key), &[list_cipher(key)?.seal(&text)?.into()])
}

/// restic ignores this folder.
fn list_folder() -> String {
    format!("{SWARM_STATE}/former-keys")
}

fn list_path(key: &RecoveryKey) -> String {
    format!("{}/{}", list_folder(), key.fingerprint())
}

/// The repository's master key will not do, because the old key leads to it.
fn list_cipher(key: &RecoveryKey) -> Result<Cipher> {
    Cipher::of(&derived_master(key.restic_password("former-keys/").expose()))
}
