//! Backups against real servers, judged by restic. The tests need root, loop devices, mkfs.ext4, restic, sshd,
//! setfacl, setcap and weed.

#![allow(clippy::unwrap_used)]

mod child;
mod failures;
mod files;
mod fixture;
mod format;
mod paused;
mod relay;
mod remote;
mod servers;
