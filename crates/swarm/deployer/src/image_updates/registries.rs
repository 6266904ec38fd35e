//! Asks a registry whether it has a newer image for a service.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_control::automation::images::{Found, content, is_news};
use skep_control::logins::Logins;
use skep_image::ImageError;
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::automation::images::ImageUpdates;
use skep_model::error::sentence;
use skep_model::services::service::Service;
use skep_node::{Node, registry_auth};
use skep_store::View;
use tokio::time::timeout;

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for all pages of a list of tags.
const TAGS_TIMEOUT: Duration = Duration::from_mins(10);

/// The reason why a look has found nothing.
#[derive(Clone)]
pub(super) enum Failure {
    /// The registry was busy, slow or away.
    Outage(String),
    Final(String),
}

/// Answers by reference and credentials.
type Answers<T> = BTreeMap<(Reference, Option<Vec<u8>>), Result<T, Failure>>;

/// Asks each question once in a round, however many services have the image.
pub(super) struct Registries<'a> {
    node: &'a Node,
    tags: Answers<Vec<String>>,
    digests: Answers<Option<String>>,
    manifests: Answers<Vec<(String, String)>>,
}

impl<'a> Registries<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        Self { node, tags: BTreeMap::new(), digests: BTreeMap::new(), manifests: BTreeMap::new() }
    }

    /// Tries each login and then none, as a pull does, until the registry answers.
    pub(super) async fn look(&mut self, view: &View, service: &Service) -> Result<Found, Failure> {
        let image = &service.spec.task.container.image;
        let running = image.parse::<Reference>().map_err(|error| Failure::Final(error.to_string()))?;
        let logins = Logins::of_service(view, &service.spec, &running);
        let mut outcome = self.look_with(view, service, &running, logins.auths.first()).await;
        for login in logins.auths.iter().map(Some).chain([None]).skip(1) {
            if matches!(outcome, Err(Failure::Final(_)))
                && let Ok(found) = self.look_with(view, service, &running, login).await
            {
                outcome = Ok(found);
            }
        }
        outcome
    }

    async fn look_with(
        &mut self,
        view: &View,
        service: &Service,
        running: &Reference,
        login: Option<&SecretBytes>,
    ) -> Result<Found, Failure> {
        let images = self.node.engine().images();
        let auth = || registry_auth(login);
        let mut tag = running.tag_or_latest().ok_or_else(|| Failure::Final("the image has no tag".into()))?.to_owned();
        let mut name = Reference { tag: None, digest: None, ..running.clone() };
        if let Some(policy) = view.policy::<ImageUpdates>(&service.spec).filter(|policy| policy.tags.is_some()) {
            let present = Reference { tag: Some(tag.clone()), ..name.clone() };
            let newer = images.newer_tags_in_registry(&present, auth());
            let offered = ask(&mut self.tags, login, &present, TAGS_TIMEOUT, newer).await?;
            tag = policy.choose_tag(&tag, &offered).to_owned();
        }
        name.tag = Some(tag);
        let head = async { Ok(images.digest_in_registry(&name, auth()).await?.map(|digest| digest.to_string())) };
        name.digest = Some(
            ask(&mut self.digests, login, &name, REGISTRY_TIMEOUT, head)
                .await?
                .ok_or_else(|| Failure::Final("the image is built into skep".into()))?,
        );
        let image = name.familiar();
        if name.digest == running.digest || !is_news(view, service, &image) {
            return Ok(Found { image, contents: None });
        }
        let offered =
            ask(&mut self.manifests, login, &name, REGISTRY_TIMEOUT, images.manifests_in_registry(&name, auth()))
                .await?;
        // A running image without a digest, or one that the registry has deleted, counts as different.
        let mut own = Vec::new();
        if running.digest.is_some() {
            let question = images.manifests_in_registry(running, auth());
            match ask(&mut self.manifests, login, running, REGISTRY_TIMEOUT, question).await {
                Ok(manifests) => own = manifests,
                Err(Failure::Final(_)) => {}
                Err(outage) => return Err(outage),
            }
        }
        Ok(Found { image, contents: Some([offered, own].map(|manifests| content(view, &manifests))) })
    }
}

async fn ask<T: Clone>(
    known: &mut Answers<T>,
    login: Option<&SecretBytes>,
    name: &Reference,
    limit: Duration,
    question: impl Future<Output = Result<T, ImageError>>,
) -> Result<T, Failure> {
    let key = (name.clone(), login.map(|auth| auth.0.clone()));
    if let Some(answer) = known.get(&key) {
        return answer.clone();
    }
    let answer = match timeout(limit, question).await {
        Ok(Err(error)) if error.may_pass() => Err(Failure::Outage(sentence(&error))),
        Ok(answer) => answer.map_err(|error| Failure::Final(sentence(&error))),
        Err(_) => Err(Failure::Outage(format!("{} did not answer within {} s", name.domain, limit.as_secs()))),
    };
    known.insert(key, answer.clone());
    answer
}
