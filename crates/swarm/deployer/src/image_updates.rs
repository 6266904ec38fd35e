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
use skep_model::{ErrorKind, ServiceId, Timestamp};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError, audit, registry_auth};
use skep_os::clock::now;
use skep_store::View;
use tokio::time::timeout;

use crate::boxed;

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for all pages of a list of tags. The other services wait meanwhile.
const TAGS_TIMEOUT: Duration = Duration::from_mins(10);

/// Never returns.
#[boxed]
pub async fn update_images(node: Node) {
    let loops = node.loops().clone();
    loops.drive(LoopSpec::named("image-updates"), Box::new(move || Box::new(Updater(node.clone())))).await;
}

struct Updater(Node);

#[boxed]
impl LeaderLoop for Updater {
    /// Takes each service one step further.
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        let node = &self.0;
        let mut registries =
            Registries { node, tags: BTreeMap::new(), digests: BTreeMap::new(), manifests: BTreeMap::new() };
        let began = now();
        let (mut times, mut failure) = (Vec::new(), None);
        for service in Vec::from_iter(view.services().cloned()) {
            let subject = || format!("service {}", service.spec.name);
            match handle.isolate(subject, advance(&mut registries, &service.id, began)).await {
                Some(Ok(due)) => times.extend(due),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        failure.map_or(Ok(times.into_iter().min()), Err)
    }
}

/// Returns the time of the service's next step, unless a change will cause that.
async fn advance(
    registries: &mut Registries<'_>,
    id: &ServiceId,
    began: Timestamp,
) -> Result<Option<Timestamp>, NodeError> {
    // The steps of other services may have taken long.
    let view = registries.node.view()?;
    let Some(service) = view.service(id) else { return Ok(None) };
    match next(&view, service, began) {
        Step::Wait(until) => Ok(until),
        step => {
            let work = Box::pin(perform(registries, &view, service, step));
            audit::by("image update".to_owned(), work).await.map(|()| None)
        }
    }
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
            let present = Reference { tag: Some(tag.clone()), ..name.clone() };
            let newer = images.newer_tags_in_registry(&present, auth());
            let offered = ask(&mut self.tags, service, &present, TAGS_TIMEOUT, newer).await?;
            tag = policy.choose_tag(&tag, &offered).to_owned();
        }
        name.tag = Some(tag);
        let head = async { Ok(images.digest_in_registry(&name, auth()).await?.map(|digest| digest.to_string())) };
        name.digest = Some(
            ask(&mut self.digests, service, &name, REGISTRY_TIMEOUT, head)
                .await?
                .ok_or("the image is built into skep")?,
        );
        let image = name.familiar();
        if name.digest == running.digest || !is_news(view, service, &image) {
            return Ok(Found { image, contents: None });
        }
        let offered =
            ask(&mut self.manifests, service, &name, REGISTRY_TIMEOUT, images.manifests_in_registry(&name, auth()))
                .await?;
        // A running image without a digest, or one that the registry has deleted, counts as different.
        let own = match running.digest {
            Some(_) => ask(
                &mut self.manifests,
                service,
                &running,
                REGISTRY_TIMEOUT,
                images.manifests_in_registry(&running, auth()),
            )
            .await
            .ok(),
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
    limit: Duration,
    question: impl Future<Output = Result<T, ImageError>>,
) -> Result<T, String> {
    let key = (name.clone(), service.spec.task.container.pull_auth.as_ref().map(|auth| auth.0.clone()));
    if let Some(answer) = known.get(&key) {
        return answer.clone();
    }
    let answer = match timeout(limit, question).await {
        Ok(answer) => answer.map_err(|error| sentence(&error)),
        Err(_) => Err(format!("{} did not answer within {} s", name.domain, limit.as_secs())),
    };
    known.insert(key, answer.clone());
    answer
}
