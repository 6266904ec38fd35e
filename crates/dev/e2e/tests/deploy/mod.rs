//! Tests of `skep deploy`, which runs Compose files on a swarm. Docker has no such command. Read the fixture in
//! `project` first.

mod clients;
mod data;
mod databases;
mod failures;
mod files;
mod forge;
pub(crate) mod git;
mod git_builds;
mod gitea;
mod habits;
mod images;
mod old_tasks;
mod previews;
pub(crate) mod project;
mod projects;
mod releases;
mod settings;
mod slow;
mod storage;
mod templates;
mod variables;
mod verbs;
mod verbs_with_compose;
pub(crate) mod week;
