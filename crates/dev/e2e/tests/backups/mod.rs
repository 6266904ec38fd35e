//! Tests of volume backups, made and restored by skep's commands. Debian's restic checks their format. Docker has no
//! backups to compare with.

mod database;
mod dumps;
mod failures;
mod files;
mod images;
mod key_changes;
mod owners;
mod plain_volumes;
mod policies;
mod postgresql;
mod releases;
mod schedules;
mod sealed_copies;
mod servers;
mod stacks;
pub(crate) mod swarm;
mod targets;
mod ways_back;
