//! `skep provision`: the helper that `skep setup` and `skep takeover` run as root on each host. It carries out the
//! requests that these commands send to its standard input, and decides nothing.
//!
//! If the sender disconnects, the helper finishes the present request and exits.

mod copies;
mod dry_run;
mod engines;
mod objects;
mod ports;
mod readiness;
mod survey;

use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde_json::{Value, json};
use skep_provision::protocol::{GREETING, MAX_SILENCE, Reply, Request, UNKNOWN_REQUEST};
use skep_provision::raft_files::Vault;

use self::engines::{Engine, shell};

/// Time for which a request of an interrupted client may still run.
const LOCK_PATIENCE: Duration = Duration::from_mins(3);

/// Removes the temporary folders that a power failure has left. A younger one may be that of a client that waits.
const REMOVE_OLD_PACKAGES: &str = "find /var/lib -maxdepth 1 -type d -name '.skep-??????' -mtime +0 -exec rm -r {} +";

#[derive(Default)]
struct Session {
    listener: ports::Listener,
    held_ports: readiness::HeldPorts,
    mirrors: copies::Mirrors,
    vault: Vault,
}

pub(crate) fn run(rehearse: bool) -> anyhow::Result<ExitCode> {
    if rehearse {
        return dry_run::become_daemon();
    }
    crate::daemon::raise_open_files_limit()?;
    // Locking a folder leaves no file behind.
    let lock = std::fs::File::open("/run/systemd/system").context("this host has no systemd")?;
    engines::retry(LOCK_PATIENCE, || {
        lock.try_lock().context("another `skep setup` or `skep takeover` works on this host")
    })?;
    let _ = shell(REMOVE_OLD_PACKAGES);
    let mut session = Session::default();
    writeln!(std::io::stdout(), "\n{GREETING}")?;
    for line in requests() {
        // The parser's error could quote a key.
        let request = serde_json::from_str(&line).ok().context(UNKNOWN_REQUEST);
        let reply: Reply = request.and_then(|request| session.answer(request)).map_err(|error| format!("{error:#}"));
        writeln!(std::io::stdout(), "{}", json!(reply))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the client's lines, until it ends or falls silent. Any byte counts, since a long line can take long.
fn requests() -> impl Iterator<Item = String> {
    BufReader::new(WatchedInput).lines().map_while(Result::ok).filter(|line| !line.is_empty())
}

/// Standard input, which ends after [`MAX_SILENCE`].
struct WatchedInput;

impl Read for WatchedInput {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let (input, limit) = (std::io::stdin(), PollTimeout::try_from(MAX_SILENCE).unwrap_or(PollTimeout::MAX));
        let has_bytes = poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], limit)? > 0;
        Ok(if has_bytes { nix::unistd::read(&input, buffer)? } else { 0 })
    }
}

impl Session {
    fn answer(&mut self, request: Request) -> anyhow::Result<Value> {
        match request {
            Request::Call { method, path, body } => Engine::of_host()?.call(&method, &path, &body),
            Request::Run(script) => reply(shell(&script)),
            Request::Examine => survey::examine(),
            Request::Listen { ports, before_firewall } => {
                reply(ports::Listener::start(&ports, before_firewall).map(|new| self.listener = new))
            }
            Request::Knock { from, to, ports } => reply(ports::knock(from, &to, &ports)),
            Request::Heard => Ok(json!(std::mem::take(&mut self.listener).heard())),
            Request::HoldPorts(ports) => reply(self.held_ports.hold(&ports)),
            Request::ClosingRules { from, ports } => reply(readiness::closing_rules(from, &ports)),
            Request::LookUp(name) => reply(readiness::look_up(&name)),
            Request::StopDocker => reply(engines::stop_docker()),
            Request::StartDocker => reply(engines::start_docker()),
            Request::StartSkep => reply(engines::start_skep()),
            Request::StopSkep => reply(engines::stop_skep()),
            Request::TearDown => reply(engines::tear_down()),
            Request::ReadRecord => copies::read_record(),
            Request::WriteRecord(record) => reply(copies::write_record(&record)),
            Request::Survey { with_sizes } => reply(survey::of_host(with_sizes)),
            Request::ReadSecrets { docker_root, unlock_key } => {
                reply(survey::secrets(docker_root.as_ref(), unlock_key.as_deref()).map(|vault| self.vault = vault))
            }
            Request::DryRun { init, objects, containers } => {
                reply(dry_run::run(init, &objects, &containers, &self.vault))
            }
            Request::MakeRoom => reply(copies::make_room()),
            Request::CopyImages(host) => reply(copies::copy_images(&host)),
            Request::Mirror { pairs, is_last } => {
                reply(pairs.into_iter().try_for_each(|pair| self.mirrors.round(pair, is_last)))
            }
            Request::Locate(places) => reply(
                places
                    .iter()
                    .map(|place| copies::path(place).map(|path| json!([path, path.exists()])))
                    .collect::<anyhow::Result<Vec<_>>>(),
            ),
            Request::PlaceVolumes(host) => {
                self.mirrors = copies::Mirrors::default();
                reply(copies::place_volumes(&host))
            }
            Request::CreateObjects { objects, node_ids } => {
                reply(objects::create(&Engine::of_host()?, &objects, node_ids, &self.vault))
            }
            Request::AdoptContainers(host) => reply(objects::adopt_containers(&host)),
            Request::PutBack { docker_root, volumes } => reply(copies::put_back(&docker_root, &volumes)),
            Request::Finish { docker_root } => reply(copies::set_aside(docker_root.as_ref())),
        }
    }
}

fn reply(result: anyhow::Result<impl serde::Serialize>) -> anyhow::Result<Value> {
    Ok(serde_json::to_value(result?)?)
}
