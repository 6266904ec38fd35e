//! Tests that make backups to real S3 and SFTP servers, and verify them with the program `restic`. They need root, loop
//! devices, mkfs.ext4, restic, sshd, setfacl, setcap and weed (SeaweedFS).

#![allow(clippy::unwrap_used)]

mod child;
mod failures;
mod files;
mod fixture;
mod format;
mod keys;
mod paused;
mod relay;
mod remote;
mod servers;
