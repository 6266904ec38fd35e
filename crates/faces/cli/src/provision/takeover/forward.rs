//! The main path of `skep takeover`, which moves servers from Docker to skep. It makes a plan, prepares the servers,
//! switches them to skep, and verifies the result.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Instant;

use anyhow::{Context, ensure};
use skep_model::networking::encryption::is_public;
use skep_model::services::extras::volumes::is_generated_name;
use skep_provision::docker::{Service, Task, UnlockKey};
use skep_provision::network::{self, DATA_PATH_PORT, Port};
use skep_provision::protocol::Request;
use skep_provision::takeover::{self, HostSurvey, Plan, Stage, Survey};

use super::run::Run;
use crate::output::{Line, count, to_stdout};
use crate::provision::fleet::{self, each, say, tell_all};
use crate::provision::host::{Host, PATIENCE, retry};

pub(super) async fn run(run: &mut Run<'_>) -> anyhow::Result<()> {
    run.flags.check_name(&run.hosts)?;
    if run.flags.dry_run && run.record.stage != Stage::Returned {
        println!(
            "A takeover of these hosts is in the stage {:?}. Without --dry-run the command goes on from there.",
            run.record.stage
        );
        return Ok(());
    }
    if run.record.stage == Stage::Pausing {
        run.unpause().await?;
    }
    if run.record.stage == Stage::Returned {
        check(run).await?;
        if run.flags.dry_run {
            return Ok(());
        }
        say("First skep is installed, and images and volumes are copied. Docker serves meanwhile.");
        run.flags.confirm()?;
        prepare(run).await?;
        run.flags.confirm().ok().context("Docker goes on serving. The copies stay for the next attempt")?;
        if let Err(error) = pause(run).await {
            run.unpause().await?;
            return Err(error);
        }
        run.enter(Stage::Stopping).await?;
    } else if run.record.stage != Stage::Done {
        run.read_secrets().await?;
    }

    let began = (run.record.stage == Stage::Stopping).then(Instant::now);
    if run.record.stage == Stage::Stopping {
        say("Stopping Docker");
        tell_all(&run.hosts, Request::StopDocker).await?;
        say(&format!("Copied the last changes in {:.1} s", copy_volumes(run, true).await?));
        run.enter(Stage::Joining).await?;
    }
    if run.record.stage == Stage::Joining {
        say("Starting skep");
        join(run).await?;
        run.enter(Stage::Starting).await?;
    }
    run.flags.remember(run.manager(), &run.hosts).await?;
    if run.record.stage == Stage::Starting {
        say("Starting the services");
        start(run).await?;
        run.enter(Stage::Done).await?;
    }
    if run.record.plan.is_locked {
        let key: UnlockKey = run.manager().get("/swarm/unlockkey").await?;
        say(&format!(
            "The managers have a NEW unlock key. Keep the old one for --back. Store this one: {}",
            key.unlock_key
        ));
    }
    let (switched, verified) = (began.map(|began| began.elapsed()), run.verify().await?);
    let pause = switched.map(|switched| format!(" The switch took {} s.", (switched + verified).as_secs()));
    println!(
        "Everything runs on skep, in the swarm {}{}.{}",
        run.flags.name,
        run.exceptions(),
        pause.unwrap_or_default()
    );
    println!(
        "`skep takeover --back` returns to Docker with the newer data; `skep takeover --finish` gives that way up."
    );
    Ok(())
}

async fn survey(hosts: &[Host], with_sizes: bool) -> anyhow::Result<Survey> {
    let manager = &hosts[0];
    let hosts = each(hosts, async |host| {
        let found: HostSurvey = host.ask(Request::Survey { with_sizes }).await?;
        let address = found.info.swarm.node_addr.parse().ok().or(host.facts.addresses.first().copied());
        let address = address.with_context(|| format!("{} has no IPv4 address", host.facts.destination))?;
        Ok(HostSurvey { destination: host.facts.destination.clone(), address: address.to_string(), ..found })
    })
    .await?;
    if manager.member().await?.is_none() {
        return Ok(Survey { hosts, ..Survey::default() });
    }
    let mut survey = Survey {
        swarm: manager.get("/swarm").await?,
        nodes: manager.list("/nodes").await?,
        services: manager.list("/services").await?,
        tasks: manager.list("/tasks").await?,
        networks: manager.list("/networks").await?,
        secrets: manager.list("/secrets").await?,
        configs: manager.list("/configs").await?,
        hosts,
    };
    let ready = BTreeSet::from_iter(survey.nodes.iter().filter(|node| node.is_ready()).map(|node| node.id.as_str()));
    ensure!(
        ready == survey.hosts.iter().map(|host| host.info.swarm.node_id.as_str()).collect(),
        "the hosts that SSH has reached are not the swarm's ready nodes: check --host"
    );
    // The list lacks the swarm's ids of `host` and `bridge`.
    for attachment in survey.services.iter().flat_map(|service| &service.spec.task_template.networks) {
        if survey.networks.iter().all(|network| network.id != attachment.target) {
            survey.networks.push(manager.get(&format!("/networks/{}", attachment.target)).await?);
        }
    }
    Ok(survey)
}

fn addresses(plan: &Plan) -> Vec<Ipv4Addr> {
    plan.hosts.iter().flat_map(|host| host.address.parse()).collect()
}

fn ports(plan: &Plan) -> [Port; 5] {
    network::ports(
        plan.init
            .data_path_port
            .and_then(|port| port.try_into().ok())
            .filter(|port| *port > 0)
            .unwrap_or(DATA_PATH_PORT),
    )
}

/// Makes the plan and prints it. Fails if anything would not work.
async fn check(run: &mut Run<'_>) -> anyhow::Result<()> {
    for facts in fleet::facts(&run.hosts) {
        let host = &facts.destination;
        ensure!(
            facts.is_docker_unit_active && !facts.is_skep_enabled,
            "on {host}, docker.service must run and skep.service must be disabled"
        );
        ensure!(
            facts.program.is_none() || facts.can_provision,
            "{host} has an older skep: install this version's package there"
        );
    }
    let survey = survey(&run.hosts, true).await?;
    run.record.plan = takeover::plan(&survey)?;
    run.read_secrets().await?;
    let plan = &run.record.plan;
    let mut remarks = plan.remarks.clone();
    fleet::examine(&run.hosts, &mut remarks).await?;

    let is_encrypted = addresses(plan).into_iter().any(is_public)
        || plan.objects.networks.iter().any(|network| network.request.options.contains_key("encrypted"));
    // Docker's nodes have proved the managers' port.
    let [_, gossip_tcp, gossip_udp, data_path, tunnel] = ports(plan);
    let needed = Vec::from_iter([gossip_tcp, gossip_udp, data_path].into_iter().chain(is_encrypted.then_some(tunnel)));
    let (facts, addresses) = (fleet::facts(&run.hosts), addresses(plan));
    let heard = fleet::try_ports(&run.hosts, &addresses, &needed).await?;
    remarks.refusals.extend(network::closed(&facts, &addresses, &heard, &needed));
    let managers = Vec::from_iter((0..plan.hosts.len()).filter(|position| plan.hosts[*position].is_manager()));
    let far = network::far_managers(&facts, &addresses, &heard, &managers);
    remarks.refusals.extend(far.map(|far| format!("{far}: make the far ones workers with `docker node demote`")));

    let containers = survey.hosts.iter().zip(&plan.hosts).flat_map(|(found, host)| {
        found.containers.iter().filter(|container| host.containers.iter().any(|own| own == container.name()))
    });
    let dry_run_request = Request::DryRun {
        init: plan.init.json().clone(),
        objects: plan.objects.clone(),
        containers: containers.cloned().collect(),
    };
    remarks.refusals.extend(run.manager().ask::<Vec<String>>(dry_run_request).await?);
    print(plan, &remarks.notes);
    fleet::refuse(&remarks.refusals)
}

fn print(plan: &Plan, notes: &[String]) {
    let mut lines = vec![String::new(), "The takeover moves:".to_owned()];
    let [networks, secrets, configs, services] = plan.objects.by_kind();
    for (kind, all) in [services, networks, secrets, configs] {
        let names = Vec::from_iter(all.iter().map(|object| object.name));
        lines.extend((!all.is_empty()).then(|| format!("  {}: {}", count(all.len(), kind), names.join(", "))));
    }
    for host in &plan.hosts {
        let role = if host.is_manager() { "manager" } else { "worker" };
        lines.push(format!(
            "  {} ({role}, {}): {}, and {} MiB in all",
            host.hostname,
            host.address,
            count(host.images.len(), "image"),
            host.bytes >> 20
        ));
        lines.extend(host.volumes.iter().map(|volume| format!("    volume {}", volume.name)));
        lines.extend(host.containers.iter().map(|container| format!("    container {container}")));
    }
    lines.push(
        "Logs and the history of tasks stay with dockerd. Tasks will see their clients' own addresses.".to_owned(),
    );
    to_stdout(&Vec::from_iter(lines.iter().chain(notes).map(|line| Line::text(line))));
}

/// Returns the seconds that the round took.
async fn copy_volumes(run: &Run<'_>, is_last: bool) -> anyhow::Result<f64> {
    let began = Instant::now();
    each(run.planned(), async |(host, plan)| host.tell(Request::Mirror { pairs: plan.copies(), is_last }).await)
        .await?;
    Ok(began.elapsed().as_secs_f64())
}

async fn prepare(run: &Run<'_>) -> anyhow::Result<()> {
    fleet::open_firewalls(&run.hosts, &addresses(&run.record.plan), &ports(&run.record.plan), false).await?;
    each(run.planned(), async |(host, plan)| {
        if let Some(folder) = host.ask::<Option<String>>(Request::MakeRoom).await? {
            say(&format!("{}: the data of an earlier skep is now in {folder}", plan.hostname));
        }
        host.install().await?;
        say(&format!("{}: copying {}", plan.hostname, count(plan.images.len(), "image")));
        host.tell(Request::CopyImages(plan.clone())).await
    })
    .await?;
    say("Copying the volumes");
    copy_volumes(run, false).await?;
    let seconds = copy_volumes(run, false).await?.ceil();
    say(&format!(
        "Ready. ALL CONTAINERS STOP NOW, for as long as they take to stop and start, and {seconds} s to \
         copy the last changes. Keep this machine on and online."
    ));
    Ok(())
}

/// Keeps Docker from moving a task to an empty volume, and plans again for the tasks as they are then.
async fn pause(run: &mut Run<'_>) -> anyhow::Result<()> {
    run.enter(Stage::Pausing).await?;
    for host in run.nodes() {
        run.manager().update(&format!("/nodes/{}", host.node_id), |spec| spec["Availability"] = "pause".into()).await?;
    }
    let (mut plan, shown) = (takeover::plan(&survey(&run.hosts, false).await?)?, &run.record.plan);
    let mut is_same = plan.objects == shown.objects && plan.remarks.refusals.is_empty();
    for (now, then) in plan.hosts.iter_mut().zip(&shown.hosts) {
        let named = |host: &takeover::HostPlan| {
            Vec::from_iter(host.volumes.iter().filter(|volume| !is_generated_name(&volume.name)).cloned())
        };
        is_same &= named(now) == named(then) && now.images == then.images && now.containers == then.containers;
        if now.node_spec.json().is_object() {
            now.node_spec.set_availability(then.node_spec.availability.as_deref())?;
        }
    }
    ensure!(is_same, "something has changed since the plan, so Docker goes on serving. Run the command again");
    run.record.plan = plan;
    copy_volumes(run, false).await.map(drop)
}

async fn join(run: &Run<'_>) -> anyhow::Result<()> {
    each(run.planned(), async |(host, plan)| {
        host.tell(Request::StartSkep).await?;
        host.tell(Request::PlaceVolumes(plan.clone())).await
    })
    .await?;
    for (position, (host, plan)) in run.planned().enumerate() {
        match host.member().await? {
            None if position == 0 => host.init(&plan.address, run.record.plan.init.json().clone()).await?,
            None => host.join(&plan.address, run.manager(), plan.is_manager()).await?,
            Some(_) => {}
        }
    }
    Ok(())
}

async fn start(run: &mut Run<'_>) -> anyhow::Result<()> {
    let mut node_ids = BTreeMap::new();
    for (host, plan) in run.planned().filter(|(_, plan)| !plan.node_id.is_empty()) {
        let id = host.member().await?.context("a host has left the swarm")?.node_id;
        run.manager().await_node(&id).await?;
        run.manager().update(&format!("/nodes/{id}"), |spec| spec.clone_from(plan.node_spec.json())).await?;
        node_ids.insert(plan.node_id.clone(), id);
    }
    if !run.record.plan.guests.is_empty() {
        start_owners(run, node_ids.clone()).await?;
    }
    let mut failures: Vec<String> =
        run.manager().ask(Request::CreateObjects { objects: run.record.plan.objects.clone(), node_ids }).await?;
    failures.extend(
        each(run.planned(), async |(host, plan)| host.ask::<Vec<String>>(Request::AdoptContainers(plan.clone())).await)
            .await?
            .concat(),
    );
    ensure!(failures.is_empty(), "skep has not taken everything:\n  {}", failures.join("\n  "));
    if run.record.plan.is_locked {
        run.manager().update("/swarm", |spec| spec["EncryptionConfig"]["AutoLockManagers"] = true.into()).await?;
    }
    let services: Vec<Service> = run.manager().list("/services").await?;
    run.record.specs =
        services.iter().map(|service| (service.spec.name.clone(), service.spec.json().clone())).collect();
    Ok(())
}

/// Starts the services without their guests, and gives their volumes time to get a home.
async fn start_owners(run: &Run<'_>, node_ids: BTreeMap<String, String>) -> anyhow::Result<()> {
    let plan = &run.record.plan;
    let mut objects = plan.objects.clone();
    objects.services.retain(|service| !plan.guests.contains(&service.id));
    let owners = BTreeSet::from_iter(objects.services.iter().map(|service| service.request.name.clone()));
    run.manager().tell(Request::CreateObjects { objects, node_ids }).await?;
    let wanted: usize = owners.iter().filter_map(|service| plan.running.get(service)).sum();
    // The verification names a task that finds no node.
    let _ = retry(PATIENCE / 8, async || {
        ensure!(
            run.manager().list::<Task>("/tasks").await?.iter().filter(|task| !task.node_id.is_empty()).count()
                >= wanted
        );
        Ok(())
    })
    .await;
    Ok(())
}
