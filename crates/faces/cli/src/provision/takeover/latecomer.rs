//! Switches one host that was left out of `skep takeover`, which replaces Docker with skep. The host gets the engine
//! that the other hosts run: skep, or Docker if the takeover was undone.
//!
//! Only this host goes through the takeover's stages. Every host stores a record of the takeover's progress, and the
//! records have serial numbers that show which is the newest. This module does not raise the number of this host's
//! record, so the record on the other hosts remains the newest.

use anyhow::{Context, ensure};
use serde_json::Value;
use skep_provision::docker::Service;
use skep_provision::protocol::Request;
use skep_provision::takeover::{self, HostPlan, Record, Stage};

use super::back::{held_volumes, mirror_own, put_back, start_docker};
use super::run::{Run, start_containers};
use crate::provision::fleet::say;
use crate::provision::host::{Host, retry};

pub(super) struct Latecomer<'a> {
    host: &'a Host,
    record: Record,
    /// Its position among the hosts of `record`.
    position: usize,
}

pub(super) async fn find<'a>(hosts: &'a [Host], newest: &Record) -> anyhow::Result<Option<Latecomer<'a>>> {
    for host in hosts {
        if let Some(record) = host.ask::<Option<Record>>(Request::ReadRecord).await?
            && let Some(position) = newest.left_out(&record, &host.facts)
        {
            return Ok(Some(Latecomer { host, record, position }));
        }
    }
    Ok(None)
}

async fn enter(host: &Host, record: &mut Record, stage: Stage) -> anyhow::Result<()> {
    record.stage = stage;
    host.tell(Request::WriteRecord(Box::new(record.clone()))).await
}

fn require_docker_off(host: &Host) -> anyhow::Result<()> {
    ensure!(
        !host.facts.is_docker_unit_active,
        "dockerd was started by hand on {}. If it has the newer data, remove /etc/skep/takeover.json there. \
         Otherwise stop it",
        host.facts.destination
    );
    Ok(())
}

pub(super) async fn to_skep(
    run: &Run<'_>,
    Latecomer { host, mut record, position }: Latecomer<'_>,
) -> anyhow::Result<()> {
    let plan = record.plan.hosts[position].clone();
    ensure!(
        run.record.stage != Stage::Returned && record.stage.is_switching(),
        "{} was left out of a return to Docker: add --back",
        plan.hostname
    );
    let has_last_copy = !matches!(record.stage, Stage::Pausing | Stage::Stopping);
    if has_last_copy {
        require_docker_off(host)?;
    }
    say(&format!("{} was left out of the takeover. Its containers stop, and it joins with its data.", plan.hostname));
    if run.flags.dry_run {
        return Ok(());
    }
    run.flags.confirm()?;
    if !has_last_copy {
        host.tell(Request::StopDocker).await?;
        host.tell(Request::Mirror { pairs: plan.copies(), is_last: true }).await?;
        enter(host, &mut record, Stage::Joining).await?;
    }
    host.tell(Request::StartSkep).await?;
    host.tell(Request::PlaceVolumes(plan.clone())).await?;
    enter(host, &mut record, Stage::Starting).await?;

    let mut whole = run.record.clone();
    whole.take_in(plan.clone());
    let host_at = |position| run.hosts.iter().find(|host| whole.plan.position_of(&host.facts) == Some(position));
    let manager = host_at(0).context("the takeover's first manager was not reached")?;
    if host.member().await?.is_none() {
        host.join(&plan.address, manager, plan.is_manager()).await?;
    }
    let id = host.member().await?.context("the host has left the swarm")?.node_id;
    manager.await_node(&id).await?;
    manager.update(&format!("/nodes/{id}"), |spec| spec.clone_from(plan.node_spec.json())).await?;
    replace_node_id(manager, &plan.node_id, &id).await?;
    let failures: Vec<String> = host.ask(Request::AdoptContainers(plan.clone())).await?;
    ensure!(failures.is_empty(), "skep has not taken everything:\n  {}", failures.join("\n  "));

    for host in (0..whole.plan.hosts.len()).filter_map(host_at) {
        host.tell(Request::WriteRecord(Box::new(whole.clone()))).await?;
    }
    await_tasks(run, manager, &plan).await.with_context(|| format!("skep has {}", plan.hostname))?;
    println!("skep has {}, and its services run.", plan.hostname);
    Ok(())
}

async fn await_tasks(run: &Run<'_>, manager: &Host, plan: &HostPlan) -> anyhow::Result<()> {
    say("Waiting for the services that had tasks there");
    retry(run.timeout, async || {
        let lacking = plan.lacking_services(&manager.list("/services?status=true").await?);
        ensure!(lacking.is_empty(), "not everything runs again:\n  {}", lacking.join("\n  "));
        Ok(())
    })
    .await
}

/// Updates the services whose constraints still have Docker's id of a node.
async fn replace_node_id(manager: &Host, old: &str, new: &str) -> anyhow::Result<()> {
    for service in manager.list::<Service>("/services").await? {
        let wanted: Value = serde_json::from_str(&service.spec.json().to_string().replace(old, new))?;
        if wanted != *service.spec.json() {
            manager.update(&format!("/services/{}", service.id), |spec| spec.clone_from(&wanted)).await?;
        }
    }
    Ok(())
}

pub(super) async fn to_docker(
    run: &Run<'_>,
    Latecomer { host, mut record, position }: Latecomer<'_>,
    left: &[String],
) -> anyhow::Result<()> {
    let plan = record.plan.hosts[position].clone();
    ensure!(
        run.record.stage == Stage::Returned,
        "{} was left out, so the others must return first: name their manager",
        plan.hostname
    );
    say(&format!(
        "{} was left out of the return. Its containers stop, and its volumes return to dockerd.",
        plan.hostname
    ));
    if run.flags.dry_run {
        return Ok(());
    }
    ensure!(!record.plan.is_locked || run.unlock_key.is_some(), "Docker's managers are locked: add --unlock-key-file");
    run.flags.confirm()?;
    if !matches!(record.stage, Stage::PuttingBack(_) | Stage::Resuming) {
        let held = held_volumes(host, &record.plan).await?;
        if !held.is_empty() {
            require_docker_off(host)?;
        }
        let transfers = takeover::late_transfers(&record, position, held, left).map_err(anyhow::Error::msg)?;
        for request in [Request::StopSkep, Request::TearDown, Request::StopDocker] {
            host.tell(request).await?;
        }
        mirror_own(host, &plan, position, &transfers, true).await?;
        enter(host, &mut record, Stage::PuttingBack(transfers)).await?;
    }
    if let Stage::PuttingBack(transfers) = &record.stage {
        put_back(host, &plan, position, transfers).await?;
        enter(host, &mut record, Stage::Resuming).await?;
    }
    start_docker(run, host).await?;
    run.manager().await_node(&plan.node_id).await?;
    run.restore_availability(&plan).await?;
    start_containers(host, &plan).await?;
    enter(host, &mut record, Stage::Returned).await?;
    await_tasks(run, run.manager(), &plan).await.with_context(|| format!("Docker has {}", plan.hostname))?;
    println!("Docker has {} again, and its services run.", plan.hostname);
    Ok(())
}
