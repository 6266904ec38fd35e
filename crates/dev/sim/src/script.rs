//! A small language for scripted simulations. A script is a few commands, and its result is the *story*: a readable
//! trace of what the swarm then did.
//!
//! ```text
//! managers 3                     first, the number of managers and of other nodes
//! agents 2
//! model                          also first: the model of the log, which is faster than the real consensus
//! large                          also first: so many dead nodes that the rules of a large swarm apply
//! create web replicas=3 image=ok:1 port=8080 parallelism=1
//! create db stop-after=3s        a service whose task never runs twice
//! create db storage=nfs on=n4    a pinned service with storage: local, nfs, external or bind
//! create db image=stubborn:1 grace=5s    a service whose task takes five seconds to stop
//! scale web 5 | update web ok:2 | rollback web | remove web
//! constrain db node.hostname==n4 | move local-db n4
//! ambush copying source crash 2s a fault at the next such moment of a move: copying, caught-up, stopping, last-round,
//!                                installed or switched; of source, target or leader; crash, power or isolate
//! create db volumes=data,wal stack failover    several local volumes, and the labels that `Care::named` knows
//! target /one [scheduled] | target-down | target-up
//! back-up | restore [n5]         all volumes; a restore takes the newest snapshots
//! promote-standby local-db | cancel local-db
//! ambush frozen source crash 2s  the moments of backups, restores and standbys are in `volumes/stage.rs`
//! no-room n4 | next-day          the host has no room for volumes until `calm`; all clocks are set ahead
//! trouble 50                     this percentage of the engines' effects and freezes fails until `calm`
//! drain n4 | pause n4 | activate n4 | promote n4 | demote leader
//! leave n4 | remove-node n4      the host joins again soon
//! restart n4 8s                  stops the daemon in order, and starts it again after this time
//! crash leader 2s | power n4 3s  ends the daemon or the host, which returns after this time
//! freeze n4 500ms | isolate leader | cut n1 n2 | heal | full n2 | fix n2
//! deploy [db=ok:2] [migrate=doomed:2] [api=absent:2] [web=ok:2]    the stack `shop`, with these images changed
//! run 2s | entries 3             until this time has passed, or the log has this many more entries
//! calm                           ends the faults, and waits until the world has settled
//! ```

use std::time::Duration;

use skep_access::Selection;
use skep_control::large_swarm::MAX_SMALL;
use skep_model::deploys::validate::STOP_AFTER_LABEL;
use skep_model::nodes::node::{Availability, Role};
use skep_model::services::service::{EndpointSpec, Mode, PortConfig, UpdateConfig};

use crate::HostId;
use crate::log::{Crash, Disk};
use crate::run::settle;
use crate::trace::Detail;
use crate::world::backup_requests::BackupAction;
use crate::world::care::Care;
use crate::world::client::{UserRequest, spec};
use crate::world::faults::Fault;
use crate::world::stack_requests::{Release, StackAction};
use crate::world::storage::{Kind, pin};
use crate::world::volume_load::{Ambush, Blow, Victim};
use crate::world::volume_requests::VolumeAction;
use crate::world::volumes::Stage;
use crate::world::{LogKind, Setup, World};

/// Plays a script. It executes every line that begins with `> `, and writes the events that follow below it, in place
/// of the previous ones. Lines before the first command are kept.
///
/// # Errors
/// Fails if a command is malformed, or an invariant is violated.
pub fn play(text: &str) -> Result<String, String> {
    let head = text.lines().take_while(|line| !line.starts_with("> "));
    let mut out: Vec<String> = head.map(str::to_owned).collect();
    let (mut managers, mut agents, mut world) = (3, 0, None);
    let mut log = LogKind::Consensus;
    let mut dead_nodes = 0;
    for line in text.lines().filter_map(|line| line.strip_prefix("> ")) {
        out.push(format!("> {line}"));
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["managers", count] => managers = number(count)?,
            ["agents", count] => agents = number(count)?,
            ["model"] => log = LogKind::Model,
            ["large"] => dead_nodes = MAX_SMALL,
            _ => {
                let world = world.get_or_insert_with(|| begin(managers, agents, log, dead_nodes));
                act(world, &words).map_err(|why| format!("{line}: {why}"))?;
                out.append(&mut world.trace.take_lines());
                if let Some(violation) = &world.violation {
                    return Err(format!("{line}: {violation}"));
                }
            }
        }
    }
    Ok(out.join("\n") + "\n")
}

fn begin(managers: usize, agents: usize, log: LogKind, dead_nodes: usize) -> World {
    let setup = Setup { seed: 1, managers, agents, trace: Some(Detail::Story), log, has_chores: false };
    World::with_dead_nodes(&setup, dead_nodes)
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, String> {
    word.parse().map_err(|_| format!("{word} is not a number"))
}

fn time(word: &str) -> Result<Duration, String> {
    match word.strip_suffix("ms") {
        Some(ms) => number(ms).map(Duration::from_millis),
        None => number(word.trim_end_matches('s')).map(Duration::from_secs),
    }
}

fn host(world: &World, word: &str) -> Result<HostId, String> {
    if word == "leader" {
        return world.leading_host().ok_or_else(|| "nobody leads".into());
    }
    let count: usize = number(word.trim_start_matches('n'))?;
    if (1..=world.hosts.len()).contains(&count) { Ok(HostId(count - 1)) } else { Err(format!("there is no {word}")) }
}

/// Sends a user's request to the last manager that is up and knows a leader.
fn requested(world: &mut World, requested: UserRequest) -> Result<(), String> {
    let serves = |h: &HostId| {
        let up = world.hosts[h.0].daemon.as_ref().is_some_and(|d| !d.log_stopped);
        up && world.log.leader(*h).is_some_and(|leader| world.net.reaches(*h, leader))
    };
    let last = world.all_managers().into_iter().rfind(serves);
    world.requested(last.ok_or("no manager serves")?, requested);
    Ok(())
}

fn act(world: &mut World, words: &[&str]) -> Result<(), String> {
    let name = |text: &str| text.to_owned();
    match *words {
        ["run", for_long] => world.run_for(time(for_long)?),
        ["entries", count] => {
            let wanted = world.watch.entries() + number::<u64>(count)?;
            let deadline = world.now + Duration::from_secs(30);
            while world.watch.entries() < wanted && world.now < deadline && world.violation.is_none() {
                world.run_for(Duration::from_millis(1));
            }
        }
        ["deploy", ref images @ ..] => {
            let release = Box::new(release(images)?);
            return requested(world, UserRequest::Stack(StackAction::Deploy { release, is_undisturbed: false }));
        }
        ["calm"] => {
            world.make_calm();
            settle(world);
        }
        ["create", service, ref rest @ ..] => {
            let spec = Box::new(service_spec(world, service, rest)?);
            return requested(world, UserRequest::Create { name: name(service), spec });
        }
        ["scale", service, replicas] => {
            return requested(world, UserRequest::Scale { name: name(service), replicas: number(replicas)? });
        }
        ["update", service, image] => {
            return requested(world, UserRequest::Image { name: name(service), image: name(image) });
        }
        ["rollback", service] => return requested(world, UserRequest::Rollback { name: name(service) }),
        ["constrain", service, constraint] => {
            return requested(
                world,
                UserRequest::Constrain { name: name(service), constraints: vec![name(constraint)] },
            );
        }
        ["move", volume, node] => {
            let action = VolumeAction::Move(host(world, node)?);
            return requested(world, UserRequest::Volume { name: name(volume), action });
        }
        ["promote-standby", volume] => {
            return requested(world, UserRequest::Volume { name: name(volume), action: VolumeAction::PromoteStandby });
        }
        ["target", folder, ref rest @ ..] if matches!(rest, [] | ["scheduled"]) => {
            let action = BackupAction::SetTarget { folder: name(folder), has_schedule: !rest.is_empty() };
            return requested(world, UserRequest::Backups(action));
        }
        [word @ ("target-down" | "target-up")] => world.fault(Fault::Target { is_down: word == "target-down" }),
        ["back-up"] => return requested(world, UserRequest::Backups(BackupAction::BackUp(Selection::All))),
        ["restore", ref rest @ ..] if rest.len() < 2 => {
            let node = rest.first().map(|node| host(world, node)).transpose()?;
            let action = BackupAction::Restore { selection: Selection::All, snapshot: None, node };
            return requested(world, UserRequest::Backups(action));
        }
        ["cancel", volume] => return requested(world, UserRequest::Backups(BackupAction::Cancel(name(volume)))),
        ["ambush", stage, victim, ref blow @ ..] => world.ambush = Some(ambush(stage, victim, blow)?),
        ["no-room", node] => {
            let host = host(world, node)?;
            world.fault(Fault::NoRoom { host });
        }
        ["trouble", percent] => world.fault(Fault::Engine { trouble: number(percent)? }),
        ["next-day"] => world.fault(Fault::NextDay),
        ["remove", service] => return requested(world, UserRequest::Remove { name: name(service) }),
        [word @ ("drain" | "pause" | "activate"), node] => {
            let availability = match word {
                "drain" => Availability::Drain,
                "pause" => Availability::Pause,
                _ => Availability::Active,
            };
            let host = host(world, node)?;
            return requested(world, UserRequest::Availability { host, availability });
        }
        [word @ ("promote" | "demote"), node] => {
            let role = if word == "promote" { Role::Manager } else { Role::Worker };
            let host = host(world, node)?;
            return requested(world, UserRequest::Role { host, role });
        }
        ["leave", node] => {
            let host = host(world, node)?;
            world.leave(host);
        }
        ["remove-node", node] => {
            let host = host(world, node)?;
            return requested(world, UserRequest::RemoveNode { host, force: true });
        }
        ["crash", node, back] => {
            let (host, back_after) = (host(world, node)?, time(back)?);
            world.fault(Fault::Crash { host, how: Crash::Process, back_after });
        }
        ["restart", node, back] => {
            let (host, back_after) = (host(world, node)?, time(back)?);
            world.announce_restart(host);
            world.run_for(Duration::from_millis(50));
            world.fault(Fault::Crash { host, how: Crash::Process, back_after });
        }
        ["power", node, back] => {
            let (host, back_after) = (host(world, node)?, time(back)?);
            world.fault(Fault::Crash { host, how: Crash::Power, back_after });
        }
        ["freeze", node, lasting] => {
            let (host, lasting) = (host(world, node)?, time(lasting)?);
            world.fault(Fault::Freeze { host, lasting });
        }
        ["isolate", node] => {
            let host = host(world, node)?;
            world.fault(Fault::Isolate { host });
        }
        ["cut", from, to] => {
            let (from, to) = (host(world, from)?, host(world, to)?);
            world.fault(Fault::OneWay { from, to });
        }
        ["heal"] => world.fault(Fault::Heal),
        ["full", node] => {
            let host = host(world, node)?;
            world.fault(Fault::Disk { host, disk: Disk::Full });
        }
        ["fix", node] => {
            let host = host(world, node)?;
            world.fault(Fault::Disk { host, disk: Disk::Fine });
        }
        _ => return Err("not understood".into()),
    }
    Ok(())
}

fn ambush(stage: &str, victim: &str, blow: &[&str]) -> Result<Ambush, String> {
    let stage = Stage::named(stage).ok_or_else(|| format!("{stage} is no moment for an ambush"))?;
    let victim = match victim {
        "source" => Victim::Source,
        "target" => Victim::Target,
        "leader" => Victim::Leader,
        _ => return Err(format!("{victim} has no part in a move")),
    };
    let (blow, back_after) = match *blow {
        ["crash", back] => (Blow::Crash(Crash::Process), time(back)?),
        ["power", back] => (Blow::Crash(Crash::Power), time(back)?),
        ["isolate"] => (Blow::Isolate, Duration::ZERO),
        _ => return Err("the fault is not understood".into()),
    };
    Ok(Ambush { stage, victim, blow, back_after })
}

fn release(images: &[&str]) -> Result<Release, String> {
    let mut release = Release::default();
    for setting in images {
        match setting.split_once('=') {
            Some(("db", image)) => release.db = image.into(),
            Some(("migrate", image)) => release.migrate = image.into(),
            Some(("api", image)) => release.api = image.into(),
            Some(("web", image)) => release.web = image.into(),
            _ => return Err(format!("{setting} is not understood")),
        }
    }
    Ok(release)
}

fn service_spec(
    world: &World,
    name: &str,
    settings: &[&str],
) -> Result<skep_model::services::service::ServiceSpec, String> {
    let mut spec = spec(name, "ok:1");
    for setting in settings {
        match setting.split_once('=') {
            Some(("replicas", count)) => spec.mode = Mode::Replicated { replicas: number(count)? },
            Some(("image", image)) => spec.task.container.image = image.into(),
            Some(("parallelism", count)) => {
                let update = spec.update.unwrap_or_default();
                spec.update = Some(UpdateConfig { parallelism: number(count)?, ..update });
            }
            Some(("port", port)) => {
                let port = PortConfig { target_port: 80, published_port: number(port)?, ..PortConfig::default() };
                spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
            }
            Some(("stop-after", after)) => {
                spec.labels.insert(STOP_AFTER_LABEL.into(), after.into());
            }
            Some(("storage", kind)) => {
                let kind = Kind::named(kind).ok_or_else(|| format!("{kind} is no kind of storage"))?;
                spec.task.container.mounts = vec![kind.mount(name)];
            }
            Some(("volumes", names)) => {
                spec.task.container.mounts = names.split(',').map(|name| Kind::Local.mount(name)).collect();
            }
            Some(("on", node)) => pin(&mut spec, host(world, node)?),
            Some(("grace", grace)) => spec.task.container.stop_grace_period = Some(time(grace)?),
            None if *setting == "global" => spec.mode = Mode::Global,
            _ => Care::named(setting).ok_or_else(|| format!("{setting} is not understood"))?.give(&mut spec),
        }
    }
    Ok(spec)
}
