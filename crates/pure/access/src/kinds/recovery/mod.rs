//! The rules for saving data and getting it back: backups, restores, standbys, imports and exports, and undo.

pub(crate) mod backup_target;
pub(crate) mod backups;
pub(crate) mod cancel;
pub(crate) mod protections;
pub(crate) mod rehearsals;
pub(crate) mod restores;
pub(crate) mod standbys;
pub(crate) mod transfers;
pub(crate) mod undo;
