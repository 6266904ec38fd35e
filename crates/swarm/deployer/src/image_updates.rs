//! The leader's loop that carries out the steps of [`skep_control::automation::images`].

use std::collections::BTreeMap;
use std::time::Duration;

use skep_access::{Caller, Intent, Selection};
use skep_control::automation::images::{Found, Step, after_look, backing_up, content, is_news, next, postponed};
use skep_image::ImageError;
use skep_model::automation::images::ImageUpdates;
use skep_model::error::sentence;
use skep_model::reference::Reference;
use skep_model::service::Service;
use skep_model::{ErrorKind, Timestamp};
use skep_node::{Node, NodeError, audit, registry_auth};
use skep_os::clock::now;
use skep_store::View;
use tokio::time::{sleep, timeout};

use crate::boxed;

/// Changes of the state within this time are handled together.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// Longest wait for a due time, because the clock may be set meanwhile.
const MAX_REST: Duration = Duration::from_mins(1);
const RETRY: Duration = Duration::from_secs(2);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Never returns. While this host does not lead, or no service asks for updates, it sets no timer.
#[boxed]
pub async fn update_images(node: Node) {
    let mut changes = node.changes();
    loop {
        let due = audit::by("image update".to_owned(), Box::pin(round(&node))).await;
        let rest = due.map_or(MAX_REST, |due| due.since(now()).min(MAX_REST));
        tokio::select! {
            _ = changes.changed() => sleep(DEBOUNCE).await,
            () = sleep(rest), if due.is_some() => {}
        }
    }
}

/// Takes each service one step further. Returns the time of the next round.
async fn round(node: &Node) -> Option<Timestamp> {
    let mut registries =
        Registries { node, tags: BTreeMap::new(), digests: BTreeMap::new(), manifests: BTreeMap::new() };
    let mut view = node.view_as_leader()?;
    let began = now();
    let mut times = Vec::new();
    for id in Vec::from_iter(view.services().map(|service| service.id.clone())) {
        let Some(service) = view.service(&id) else { continue };
        let step = next(&view, service, began);
        if let Step::Wait(until) = step {
            times.extend(until);
            continue;
        }
        if let Err(error) = perform(&mut registries, &view, service, step).await {
            tracing::debug!(service = service.spec.name, error = sentence(&error), "an image update repeats its step");
            times.push(now().plus(RETRY));
        }
        view = node.view_as_leader()?;
    }
    times.into_iter().min()
}

async fn perform(registries: &mut Registries<'_>, view: &View, service: &Service, step: Step) -> Result<(), NodeError> {
    let node = registries.node;
    let refusal = match step {
        Step::Wait(_) => return Ok(()),
        Step::Write(change) => return node.write_status(change).await,
        Step::Look { due } => {
            let found = registries.look(view, service).await;
            // The look takes long, and other features write to the same record.
            let newer = node.view()?;
            let [before, after] = [view, &newer].map(|view| view.automation(&service.id)?.image.as_ref());
            return if before == after {
                node.write_status(after_look(&newer, service, due, &found, now())).await
            } else {
                Ok(())
            };
        }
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

/// Answers by reference and credentials.
type Answers<T> = BTreeMap<(Reference, Option<Vec<u8>>), Result<T, String>>;

/// Asks each question once in a round, however many services have the image.
struct Registries<'a> {
    node: &'a Node,
    tags: Answers<Vec<String>>,
    digests: Answers<Option<String>>,
    manifests: Answers<Vec<(String, String)>>,
}

impl Registries<'_> {
    async fn look(&mut self, view: &View, service: &Service) -> Result<Found, String> {
        let images = self.node.engine().images();
        let container = &service.spec.task.container;
        let auth = || registry_auth(container.pull_auth.as_ref());
        let running = container.image.parse::<Reference>().map_err(|error| error.to_string())?;
        let mut tag = running.tag_or_latest().ok_or("the image has no tag")?.to_owned();
        let mut name = Reference { tag: None, digest: None, ..running.clone() };
        if let Some(policy) = view.policy::<ImageUpdates>(&service.spec).filter(|policy| policy.tags.is_some()) {
            let offered = ask(&mut self.tags, service, &name, images.tags_in_registry(&name, auth())).await?;
            tag = policy.choose_tag(&tag, &offered).to_owned();
        }
        name.tag = Some(tag);
        let head = async { Ok(images.digest_in_registry(&name, auth()).await?.map(|digest| digest.to_string())) };
        name.digest = Some(ask(&mut self.digests, service, &name, head).await?.ok_or("the image is built into skep")?);
        let image = name.familiar();
        if name.digest == running.digest || !is_news(view, service, &image) {
            return Ok(Found { image, contents: None });
        }
        let offered = ask(&mut self.manifests, service, &name, images.manifests_in_registry(&name, auth())).await?;
        // A running image without a digest, or one that the registry has deleted, counts as different.
        let own = match running.digest {
            Some(_) => {
                ask(&mut self.manifests, service, &running, images.manifests_in_registry(&running, auth())).await.ok()
            }
            None => None,
        };
        Ok(Found {
            image,
            contents: Some([offered, own.unwrap_or_default()].map(|manifests| content(view, &manifests))),
        })
    }
}

async fn ask<T: Clone>(
    known: &mut Answers<T>,
    service: &Service,
    name: &Reference,
    question: impl Future<Output = Result<T, ImageError>>,
) -> Result<T, String> {
    let key = (name.clone(), service.spec.task.container.pull_auth.as_ref().map(|auth| auth.0.clone()));
    if let Some(answer) = known.get(&key) {
        return answer.clone();
    }
    let answer = match timeout(REGISTRY_TIMEOUT, question).await {
        Ok(answer) => answer.map_err(|error| sentence(&error)),
        Err(_) => Err(format!("{} did not answer within {} s", name.domain, REGISTRY_TIMEOUT.as_secs())),
    };
    known.insert(key, answer.clone());
    answer
}
