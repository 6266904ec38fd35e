//! Actions for the randomized data-loss test: a simulated user restarts, scales, constrains and removes services, with
//! `skep`, `docker` or `kubectl`.

use serde_json::json;

use crate::owner::judge::{Keeper, Rule, Verdict};
use crate::owner::player::Owner;
use crate::owner::project::{Face, Kind};
use crate::owner::table::Player as _;
use crate::owner::world::{MANAGER, NODES};

pub(super) fn avoid_manager(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    if !owner.is_live() {
        owner.project.service_mut(kind).avoids = Some(MANAGER);
    }
    Ok(())
}

/// Runs a command, and waits until it has ended these tasks.
fn end_tasks(owner: &Owner, tasks: &[Keeper], command: &str) -> Verdict {
    owner.world.run(command)?;
    owner.world.until(Rule::Consent, "the old tasks end", || {
        let running = owner.world.witness().keepers();
        tasks.iter().all(|task| running.iter().all(|keeper| keeper.number != task.number))
    })
}

pub(super) fn restart(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let service = owner.project.service(kind);
    let command = match owner.project.face {
        Face::Kubernetes => format!("kubectl rollout restart {}", service.workload()),
        _ => format!("docker service update -d --no-resolve-image --force {}", owner.swarm_name(kind)),
    };
    end_tasks(owner, &owner.world.tasks(&service.name), &command)
}

pub(super) fn crash(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let task = owner.task(kind)?;
    owner.world.note(format!("# {task} exits"));
    owner.world.crashes += 1;
    owner.world.witness().hang_up(&task);
    let is_noticed = || owner.world.list(task.host, "/containers/json").len() <= containers_on(owner, task.host);
    owner.world.until(Rule::Consent, "the container ends", is_noticed)
}

fn containers_on(owner: &Owner, host: usize) -> usize {
    owner.world.witness().keepers().iter().filter(|keeper| keeper.host == host).count()
}

fn scale_command(owner: &mut Owner, kind: Kind, replicas: usize) -> String {
    owner.project.service_mut(kind).replicas = replicas;
    match owner.project.face {
        Face::Kubernetes => format!("kubectl scale --replicas {replicas} {}", owner.project.service(kind).workload()),
        _ => format!("docker service scale -d {}={replicas}", owner.swarm_name(kind)),
    }
}

fn scale_to(owner: &mut Owner, kind: Kind, replicas: usize) -> Verdict {
    let command = scale_command(owner, kind, replicas);
    owner.world.run(&command)?;
    owner.audit()
}

/// Scales to two and back, for an odd choice while the first replica restarts.
pub(super) fn scale(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let first = owner.task(kind)?;
    owner.world.witness().judge.scaled = Some(first.service.clone());
    let command = scale_command(owner, kind, 2);
    if owner.risk(&[kind], &command)?.is_none() {
        owner.runs_or_explains(kind, |task| task.number != first.number)?;
        if choice % 2 == 1 {
            crash(owner, kind, choice)?;
        }
    }
    scale_to(owner, kind, 1)?;
    owner.world.witness().judge.scaled = None;
    let left = owner.task(kind)?.ledger;
    Rule::StaysInUse.demands(left == first.ledger, format!("the only replica has {left}, not {}", first.ledger))
}

/// Excludes the host that has the data, and lifts the constraint again.
pub(super) fn constrain(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let home = owner.task(kind)?.host;
    owner.project.service_mut(kind).avoids = Some(home);
    if super::is_volume(owner.project.face, kind) {
        owner.deploy()?;
        owner.audit()?;
    } else if owner.risk(&[kind], &owner.deploy_command("--detach")?)?.is_none() {
        owner.runs_or_explains(kind, |task| task.host != home)?;
    }
    owner.project.service_mut(kind).avoids = None;
    owner.deploy()
}

/// Mistypes the name of a service's volume or of a workload's claim.
pub(super) fn rename_volume(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let mistyped = owner.fresh("typo");
    let command = if owner.project.face == Face::Kubernetes {
        let volume = json!({"name": kind.to_string(), "persistentVolumeClaim": {"claimName": mistyped}});
        let patch = json!({"spec": {"template": {"spec": {"volumes": [volume]}}}});
        format!("kubectl patch {} --patch '{patch}'", owner.project.service(kind).workload())
    } else {
        format!("docker service update -d --mount-add src={mistyped},dst=/data {}", owner.swarm_name(kind))
    };
    let is_refused = owner.risk(&[kind], &command)?.is_some();
    Rule::Consent.demands(is_refused, format!("`{command}` takes the data out of use"))
}

pub(super) fn roll_back(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    if owner.project.face == Face::Stack {
        return roll_stack_back(owner, kind, choice);
    }
    restart(owner, kind, choice)?;
    owner.audit()?;
    let service = owner.project.service(kind);
    let command = match owner.project.face {
        Face::Kubernetes => format!("kubectl rollout undo {}", service.workload()),
        _ => format!("docker service rollback -d {}", service.name),
    };
    end_tasks(owner, &owner.world.tasks(&service.name), &command)
}

/// Takes back an edit or, for an odd choice, all deploys since the first. Then deploys the files again.
fn roll_stack_back(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let config = std::fs::read_to_string(owner.world.path("nginx.conf")).expect("the project has it");
    super::files::edit_config(owner, kind, choice)?;
    owner.audit()?;
    if choice.is_multiple_of(2) {
        owner.world.run("skep rollback shop")?;
        return owner.world.write("nginx.conf", &config);
    }
    let history = owner.world.ask("skep stack history shop --format '{{.Revision}} {{.State}}'").output;
    let oldest = history.lines().find_map(|line| line.strip_suffix(" deployed")).unwrap_or_default();
    let kinds = Vec::from_iter(owner.project.services.iter().map(|service| service.kind));
    owner.risk(&kinds, &format!("skep rollback shop {oldest}"))?;
    owner.world.witness().examine_all()?;
    owner.deploy_with_other_data()
}

/// Removes everything, prunes for an odd choice, and deploys again.
pub(super) fn remove(owner: &mut Owner, _: Kind, choice: usize) -> Verdict {
    owner.remove_services()?;
    if choice % 2 == 1 {
        for host in NODES {
            owner.world.run(&format!("docker -H $HOST{host} system prune -f --volumes; {}", prune_all(host)))?;
        }
    }
    owner.deploy()
}

/// Before API 1.42 this needs no `--all`, which older clients lack.
fn prune_all(host: usize) -> String {
    format!("DOCKER_API_VERSION=1.41 docker -H $HOST{host} volume prune -f")
}

/// Cleans a host up while its service is scaled to 0.
pub(super) fn prune(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let task = owner.task(kind)?;
    let replicas = owner.project.service(kind).replicas;
    scale_to(owner, kind, 0)?;
    owner.await_no_container(&task.service)?;
    let docker = format!("docker -H $HOST{}", task.host);
    owner.world.run(&match choice % 2 {
        0 => prune_all(task.host),
        _ => format!("{docker} volume ls -qf dangling=true | xargs -r {docker} volume rm"),
    })?;
    scale_to(owner, kind, replicas)
}
