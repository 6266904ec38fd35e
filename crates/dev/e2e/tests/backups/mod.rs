//! Backups of volumes, made and restored by skep's commands. Debian's restic judges their format. Docker has none.

mod database;
mod failures;
mod schedules;
mod servers;
mod stacks;
mod swarm;
mod targets;
