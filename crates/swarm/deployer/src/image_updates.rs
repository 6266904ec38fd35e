//! The leader's loop for automatic image updates. It carries out the steps that [`skep_control::automation::images`]
//! decides on.

mod registries;

use std::collections::{BTreeMap, BTreeSet};

use skep_access::{Caller, Intent, Selection};
use skep_control::automation::images::{Step, after_look, after_outage, backing_up, next, postponed, retry_at};
use skep_model::containers::reference::Reference;
use skep_model::error::sentence;
use skep_model::services::service::Service;
use skep_model::{ErrorKind, ServiceId, Timestamp};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError, audit};
use skep_os::clock::now;
use skep_store::View;
use tokio::task::JoinSet;

use self::registries::{Failure, Registries};
use crate::boxed;

/// Number of repositories that are asked at a time.
const PARALLEL_LOOKS: usize = 8;

/// Never returns.
#[boxed]
pub async fn update_images(node: Node) {
    let loops = node.loops().clone();
    let make = move || -> Box<dyn LeaderLoop> {
        Box::new(Updater { node: node.clone(), looks: JoinSet::new(), asked: BTreeSet::new(), retries: Retries::new() })
    };
    loops.drive(LoopSpec::outward("image-updates"), Box::new(make)).await;
}

/// The earliest time of the next look, for the services whose last one has failed.
type Retries = BTreeMap<ServiceId, Timestamp>;

/// The services whose look is due, with its due time, by their image's repository.
type DueLooks = BTreeMap<String, Vec<(ServiceId, Timestamp)>>;

struct Updater {
    node: Node,
    /// A task for each repository, so that a slow one delays no other. It ends with the repository's name.
    looks: JoinSet<(String, Retries)>,
    /// The repositories that have such a task.
    asked: BTreeSet<String>,
    retries: Retries,
}

#[boxed]
impl LeaderLoop for Updater {
    /// Takes each service one step further.
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        let began = now();
        self.retries.retain(|_, at| *at > began);
        let (mut times, mut looks, mut failure) = (Vec::new(), DueLooks::new(), None);
        for service in Vec::from_iter(view.services().cloned()) {
            let subject = || format!("service {}", service.spec.name);
            match handle.isolate(subject, self.advance(&service.id, began, &mut looks)).await {
                Some(Ok(due)) => times.extend(due),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        // The longest wait comes first, so that short schedules cannot keep all places.
        let mut looks = Vec::from_iter(looks);
        looks.sort_by_key(|(_, services)| services.iter().map(|(_, due)| *due).min());
        for (repository, services) in looks {
            if self.asked.len() < PARALLEL_LOOKS && self.asked.insert(repository.clone()) {
                self.looks.spawn(look_at_repository(self.node.clone(), handle.clone(), repository, services));
            }
        }
        failure.map_or(Ok(times.into_iter().min()), Err)
    }

    async fn work_ended(&mut self) {
        let Some(ended) = self.looks.join_next().await else { return std::future::pending().await };
        if let Ok((repository, retries)) = ended {
            self.asked.remove(&repository);
            self.retries.extend(retries);
        }
    }
}

impl Updater {
    /// Returns the time of the service's next step, unless a change or the end of a look will cause that.
    async fn advance(
        &self,
        id: &ServiceId,
        began: Timestamp,
        looks: &mut DueLooks,
    ) -> Result<Option<Timestamp>, NodeError> {
        // The steps of other services may have changed the state.
        let view = self.node.view()?;
        let Some(service) = view.service(id) else { return Ok(None) };
        match next(&view, service, began) {
            Step::Wait(until) => Ok(until),
            Step::Look { .. } if self.retries.contains_key(id) => Ok(self.retries.get(id).copied()),
            Step::Look { due } => {
                let repository = service.spec.task.container.image.parse::<Reference>().map(|image| image.name());
                looks.entry(repository.unwrap_or_default()).or_default().push((id.clone(), due));
                Ok(None)
            }
            step => {
                let work = Box::pin(perform(&self.node, &view, service, step));
                audit::by("image update".to_owned(), work).await.map(|()| None)
            }
        }
    }
}

async fn look_at_repository(
    node: Node,
    handle: LoopHandle,
    repository: String,
    services: Vec<(ServiceId, Timestamp)>,
) -> (String, Retries) {
    let (mut registries, mut retries) = (Registries::new(&node), Retries::new());
    for (id, due) in services {
        let look = Box::pin(look(&node, &mut registries, &id, due));
        let outcome = handle.isolate(|| format!("the image {repository}"), look).await;
        if let Some(Err(error)) = &outcome {
            handle.failed(&sentence(error));
        }
        if !matches!(outcome, Some(Ok(true))) {
            retries.insert(id, retry_at(due, now()));
        }
    }
    (repository, retries)
}

/// Asks the registry, and records the answer. Returns false after an outage.
async fn look(node: &Node, registries: &mut Registries<'_>, id: &ServiceId, due: Timestamp) -> Result<bool, NodeError> {
    let view = node.view()?;
    let is_still_due = |service: &Service| matches!(next(&view, service, now()), Step::Look { .. });
    let Some(service) = view.service(id).filter(|service| is_still_due(service)) else { return Ok(true) };
    let found = registries.look(&view, service).await;
    let has_answered = !matches!(found, Err(Failure::Outage(_)));
    // The look takes long, and other features write to the same record.
    let newer = node.view()?;
    let [before, after] = [&view, &newer].map(|view| view.automation(id)?.image.as_ref());
    if before == after {
        let change = match found {
            Ok(found) => after_look(&newer, service, due, &Ok(found), now()),
            Err(Failure::Final(reason)) => after_look(&newer, service, due, &Err(reason), now()),
            Err(Failure::Outage(reason)) => after_outage(&newer, service, due, reason, now()),
        };
        node.write_status(change).await?;
    }
    Ok(has_answered)
}

/// Takes a step that writes.
async fn perform(node: &Node, view: &View, service: &Service, step: Step) -> Result<(), NodeError> {
    let refusal = match step {
        Step::Wait(_) | Step::Look { .. } => return Ok(()),
        Step::Write(change) => return node.write_status(change).await,
        Step::BackUp(volumes) => match node.write(&Caller::OWNER, Intent::BackUp(Selection::Volumes(volumes))).await {
            Ok(run) => return node.write_status(backing_up(&node.view()?, service, run.id, now())).await,
            Err(error) => error,
        },
        Step::Install => {
            match node.write(&Caller::OWNER, Intent::InstallImage { service_id: service.id.clone() }).await {
                Ok(_) => return Ok(()),
                Err(error) => error,
            }
        }
    };
    match refusal.kind() {
        ErrorKind::Unavailable | ErrorKind::Internal => Err(refusal),
        _ => node.write_status(postponed(view, service, &sentence(&refusal), now())).await,
    }
}
