//! Undoes a takeover: returns the hosts from skep to Docker, with the data that was written in the meantime.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use serde_json::json;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_provision::docker::{Info, LocalNodeState, Node, Task, TaskState, VolumeHome, VolumeList, parse, parse_list};
use skep_provision::host::quoted;
use skep_provision::protocol::Request;
use skep_provision::takeover::{self, HostPlan, Place, Plan, Stage, Transfer};

use super::run::Run;
use crate::provision::fleet::{each, refuse, say, tell_all};
use crate::provision::host::{Host, PATIENCE, retry};

pub(super) async fn run(run: &mut Run<'_>, left: &[String]) -> anyhow::Result<()> {
    run.read_secrets().await?;
    let transfers = match run.record.stage {
        Stage::Starting | Stage::Done => Some(choose_transfers(run, left).await?),
        Stage::Stopping | Stage::Joining => Some(takeover::transfers_before_start(&run.record.plan)),
        _ => None,
    };
    for Transfer { volume, from, to, .. } in transfers.iter().flatten() {
        let [from, to] = [from, to].map(|position| &run.record.plan.hosts[*position].hostname);
        let way =
            if from == to { String::new() } else { format!(", from {from} through this machine, during the pause") };
        say(&format!("The volume {volume} returns to dockerd on {to}{way}."));
    }
    if run.flags.dry_run {
        return Ok(());
    }
    if let Some(transfers) = transfers {
        say("ALL CONTAINERS STOP, and start under Docker as they were before the takeover. Only volumes \
             keep what is newer.");
        run.flags.confirm()?;
        mirror(run, &transfers, false).await?;
        run.enter(Stage::Returning(transfers)).await?;
    }
    if let Stage::Returning(transfers) = run.record.stage.clone() {
        say("Stopping skep");
        // No manager is left to move a task when the containers stop.
        tell_all(&run.hosts, Request::StopSkep).await?;
        tell_all(&run.hosts, Request::TearDown).await?;
        tell_all(&run.hosts, Request::StopDocker).await?;
        mirror(run, &transfers, true).await?;
        for transfer in transfers.iter().filter(|transfer| transfer.from != transfer.to) {
            Box::pin(carry(run, transfer))
                .await
                .with_context(|| format!("cannot return the volume {}", transfer.volume))?;
        }
        run.enter(Stage::PuttingBack(transfers)).await?;
    }
    if let Stage::PuttingBack(transfers) = &run.record.stage {
        for (position, (host, plan)) in run.planned().enumerate() {
            put_back(host, plan, position, transfers).await?;
        }
        run.enter(Stage::Resuming).await?;
    }
    if run.record.stage == Stage::Resuming {
        say("Starting Docker");
        resume(run).await?;
    }
    run.unpause().await?;
    run.verify().await.context("Docker has the hosts")?;
    println!("Everything runs on Docker again{}.", run.exceptions());
    if run.hosts.len() > 1 {
        println!("Services with volumes have a constraint for the hosts of their data. Keep it when you deploy again.");
    }
    Ok(())
}

async fn locate(host: &Host, places: Vec<Place>) -> anyhow::Result<Vec<(String, bool)>> {
    host.ask(Request::Locate(places)).await
}

/// Returns those of the plan's volumes that skep has on a host.
pub(super) async fn held_volumes(host: &Host, plan: &Plan) -> anyhow::Result<BTreeSet<String>> {
    let volumes = plan.hosts.iter().flat_map(|host| &host.volumes);
    let names = BTreeSet::from_iter(volumes.flat_map(|volume| volume.successor.iter().chain([&volume.name]).cloned()));
    let found = locate(host, names.iter().cloned().map(Place::Skep).collect()).await?;
    Ok(names.into_iter().zip(found).filter(|(_, (_, exists))| *exists).map(|(name, _)| name).collect())
}

async fn choose_transfers(run: &Run<'_>, left: &[String]) -> anyhow::Result<Vec<Transfer>> {
    let plan = &run.record.plan;
    let held = each(&run.hosts, async |host| held_volumes(host, plan).await).await?;
    let homes = match run.manager().get_json("/skep/volumes").await {
        Ok(volumes) => {
            let volumes = parse_list("/skep/volumes", &volumes)?;
            refuse(&takeover::stranded_data(plan, &run.manager().list("/services").await?, left))?;
            Some(homes(run, &volumes).await?)
        }
        Err(error) => {
            say(&format!("skep cannot say what has changed since the takeover: {error:#}"));
            None
        }
    };
    let transfers = takeover::transfers(plan, &held, homes.as_ref()).map_err(anyhow::Error::msg)?;
    for (position, (host, own)) in run.planned().enumerate() {
        // A skep that is down lists nothing. But JSON of another shape is an error.
        let containers = host.get_json("/containers/json?all=1").await.unwrap_or_default();
        let containers = parse_list("/containers/json", &containers).with_context(|| own.hostname.clone())?;
        refuse(&takeover::stranded_in_containers(own, &containers, left))?;
        let returns = |volume: &str| {
            transfers
                .iter()
                .any(|transfer| transfer.from == position && transfer.source == Place::Skep(volume.to_owned()))
                || own.volumes.iter().any(|planned| planned.name == volume)
        };
        let listed = match host.get_json("/volumes").await {
            Ok(listed) => parse::<VolumeList>("/volumes", &listed).with_context(|| own.hostname.clone())?.volumes,
            Err(_) => Vec::new(),
        };
        let with_files = listed.iter().filter(|volume| !volume.labels.contains_key(FOLDER_LABEL));
        for new in with_files.map(|volume| &volume.name).filter(|volume| !returns(volume)) {
            say(&format!(
                "The volume {new} on {} is newer than the takeover, and stays in skep's data root.",
                own.hostname
            ));
        }
    }
    Ok(transfers)
}

/// Returns the position of each volume's home, and tells the user what else has changed.
async fn homes(run: &Run<'_>, volumes: &[VolumeHome]) -> anyhow::Result<BTreeMap<String, usize>> {
    let nodes: Vec<Node> = run.manager().list("/nodes").await?;
    let position = |node: &Node| {
        let mut named =
            run.record.plan.hosts.iter().enumerate().filter(|(_, host)| node.description.hostname == host.hostname);
        named.clone().find(|(_, host)| node.status.addr == host.address).or(named.next()).map(|(position, _)| position)
    };
    let mut homes = BTreeMap::new();
    for node in &nodes {
        let hostname = node.description.hostname.as_str();
        let mut at_home = volumes.iter().filter(|volume| volume.home_id == node.id).map(|volume| volume.name.as_str());
        let Some(position) = position(node) else {
            ensure!(
                !node.is_ready(),
                "{hostname} is not among Docker's hosts, and would go on running: drain and remove it first"
            );
            let is_needed = |volume: &&str| {
                run.record
                    .plan
                    .hosts
                    .iter()
                    .flat_map(|host| &host.volumes)
                    .any(|planned| planned.name == *volume || planned.successor.as_deref() == Some(volume))
            };
            if let Some(volume) = at_home.find(is_needed) {
                anyhow::bail!(
                    "the newest data of the volume {volume} is on {hostname}: start that, or restore the volume first"
                );
            }
            continue;
        };
        homes.extend(at_home.map(|volume| (volume.to_owned(), position)));
    }
    for volume in volumes {
        ensure!(volume.moving.is_none(), "the volume {} is being moved: wait for the end", volume.name);
    }
    if run.record.stage == Stage::Done {
        for service in takeover::changed_services(&run.record, &run.manager().list("/services").await?) {
            say(&format!(
                "The service {service} was changed, added or removed since the takeover. Docker does not \
                 get that change."
            ));
        }
    }
    Ok(homes)
}

async fn mirror(run: &Run<'_>, transfers: &[Transfer], is_last: bool) -> anyhow::Result<()> {
    each(run.planned().enumerate(), async |(position, (host, plan))| {
        mirror_own(host, plan, position, transfers, is_last).await
    })
    .await
    .map(drop)
}

/// Copies the volumes that stay on the host at `position`.
pub(super) async fn mirror_own(
    host: &Host,
    plan: &HostPlan,
    position: usize,
    transfers: &[Transfer],
    is_last: bool,
) -> anyhow::Result<()> {
    let own = transfers.iter().filter(|transfer| transfer.from == position && transfer.to == position);
    let pairs = own.map(|transfer| (transfer.source.clone(), plan.returning(&transfer.volume))).collect();
    host.tell(Request::Mirror { pairs, is_last }).await
}

pub(super) async fn put_back(
    host: &Host,
    plan: &HostPlan,
    position: usize,
    transfers: &[Transfer],
) -> anyhow::Result<()> {
    let own = transfers.iter().filter(|transfer| transfer.to == position);
    let volumes = Vec::from_iter(own.map(|transfer| transfer.volume.clone()));
    if !volumes.is_empty() {
        let folder: String = host.ask(Request::PutBack { docker_root: plan.docker_root.clone(), volumes }).await?;
        say(&format!("{}: the replaced files are in {folder}", plan.hostname));
    }
    Ok(())
}

pub(super) async fn start_docker(run: &Run<'_>, host: &Host) -> anyhow::Result<()> {
    host.tell(Request::StartDocker).await?;
    if let Some(key) = &run.unlock_key
        && host.get::<Info>("/info").await?.swarm.local_node_state == LocalNodeState::Locked
    {
        host.post("/swarm/unlock", json!({ "UnlockKey": key.trim() })).await?;
    }
    Ok(())
}

/// Copies a volume between two hosts, which have no way to each other while no engine runs.
async fn carry(run: &Run<'_>, transfer: &Transfer) -> anyhow::Result<()> {
    const TAR: &str = "tar --numeric-owner --acls --xattrs --xattrs-include='*' --sparse --gzip";
    let (from, to) = (&run.hosts[transfer.from], &run.hosts[transfer.to]);
    let path = async |host, place| anyhow::Ok(quoted(&locate(host, vec![place]).await?.pop().context("no path")?.0));
    let source = path(from, transfer.source.clone()).await?;
    let target = path(to, run.record.plan.hosts[transfer.to].returning(&transfer.volume)).await?;
    let (mut packer, _input) = from.ssh.start(&format!("{TAR} -C {source} -c .")).await?;
    let archive = packer.stdout.take().context("ssh has no output")?;
    let unpack = format!("set -e; rm -rf {target}; mkdir -p {target}; {TAR} -C {target} -x; sync -f {target}");
    tokio::try_join!(from.ssh.output(packer), to.ssh.run(&unpack, archive)).map(drop)
}

/// Starts Docker with its nodes still paused. Left alone, it would place each task on any host, also on an outdated
/// copy.
async fn resume(run: &Run<'_>) -> anyhow::Result<()> {
    each(&run.hosts, async |host| start_docker(run, host).await).await?;
    let (manager, services) = (run.manager(), &run.record.plan.specs_for_return);
    for host in run.nodes() {
        manager.await_node(&host.node_id).await?;
    }

    // Tasks that wait already have no constraint, so they must go first.
    for service in services {
        // Docker skips a task whose status changes in that moment, and looks at it again only after another update.
        retry(PATIENCE, async || {
            let mut stopped = service.request.clone();
            stopped.set_replicas(0)?;
            manager.update(&format!("/services/{}", service.id), |spec| spec.clone_from(stopped.json())).await?;
            let is_wanted = |task: &Task| {
                task.service_id == service.id && matches!(task.desired_state, TaskState::Ready | TaskState::Running)
            };
            let is_gone = !manager.list("/tasks").await?.iter().any(is_wanted);
            ensure!(is_gone, "Docker does not end the old tasks of {}", service.request.name);
            Ok(())
        })
        .await?;
    }
    for service in services {
        manager.update(&format!("/services/{}", service.id), |spec| spec.clone_from(service.request.json())).await?;
    }
    Ok(())
}
