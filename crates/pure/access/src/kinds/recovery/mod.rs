//! The admission rules for saving data and getting it back: backups, restores, standby copies of volumes, imports and
//! exports, and `skep volume undo`.

pub(crate) mod backup_target;
pub(crate) mod backups;
pub(crate) mod cancel;
pub(crate) mod key_change;
pub(crate) mod protections;
pub(crate) mod rehearsals;
pub(crate) mod restores;
pub(crate) mod standbys;
pub(crate) mod transfers;
pub(crate) mod undo;
