//! Pulls the image of a task. It tries the registry with each of the given credentials, and then without any. If that
//! fails, it fetches the image from another host of the swarm.

use skep_boxed::boxed;
use skep_model::containers::reference::Reference;
use skep_os::clock::now;

use super::share::check_chain;
use crate::auth::RegistryAuth;
use crate::id::{Digest, ImageId};
use crate::progress::ProgressSender;
use crate::state::{Kept, tag_key};
use crate::store::parse_reference;
use crate::types::PullOptions;
use crate::{ImageError, ImageStore, Result};

impl ImageStore {
    /// Tries each login and then none, so that an expired login does not block a public image. If all are refused,
    /// returns the last error that does not blame a login, or else the first error.
    #[boxed]
    pub async fn pull_with_any(&self, image: &str, logins: &[RegistryAuth]) -> Result<ImageId> {
        let registry = parse_reference(image)?.domain;
        let pull = |auth| self.pull(image, PullOptions { auth, platform: None }, ProgressSender::silent());
        let mut refusal: Option<ImageError> = None;
        for login in logins {
            match pull(Some(login.clone())).await {
                Err(error) if error.is_refusal() => {
                    if refusal.is_none() || !error.blames_login(&registry) {
                        refusal = Some(error);
                    }
                }
                outcome => return outcome,
            }
        }
        match (pull(None).await, refusal) {
            (Err(error), Some(refusal)) if error.is_refusal() => Err(refusal),
            (outcome, _) => outcome,
        }
    }

    /// Same as [`Self::pull_with_any`], but asks the swarm's managers if that fails.
    #[boxed]
    pub async fn pull_for_task(&self, image: &str, logins: &[RegistryAuth]) -> Result<()> {
        let pulled = self.pull_with_any(image, logins).await;
        let (Err(error), Some(peers)) = (&pulled, self.inner.peers.get()) else { return pulled.map(drop) };
        if error.is_disk_full() {
            return pulled.map(drop);
        }
        let reference = parse_reference(image)?;
        let Some(id) = peers.fetch_for_task(&reference, error.is_without_verdict()).await? else {
            return pulled.map(drop);
        };
        if reference.digest.is_none() {
            return self.borrow_tag(tag_key(&reference), id).await;
        }
        // With the proof this host can pass the image on, when the one that pulled it is gone.
        if reference.digest.as_deref() != Some(id.as_str())
            && let Some(mut documents) = peers.proof(&reference, &id).await
            && let Some(config) = documents.pop()
        {
            self.add_image(config, Kept { received: true, obtained: Some(now()), ..Kept::default() }, documents)
                .await?;
        }
        let name = Reference { tag: None, ..reference };
        self.change(|state| drop(state.name(name, id, now()))).await
    }

    /// Returns the documents that lead from the digest in `name` to the config of this host's image of that name.
    pub fn proof(&self, name: &Reference) -> Option<Vec<Vec<u8>>> {
        let image = self.image(&name.to_string()).ok()?;
        let manifests = image.kept.indexes.iter().chain(&image.kept.manifest);
        let from_digest =
            Vec::from_iter(manifests.skip_while(|digest| Some(digest.as_str()) != name.digest.as_deref()));
        if from_digest.is_empty() {
            return None;
        }
        self.read_documents(from_digest, &image.id).ok()
    }

    /// Returns the id of the image for this host's platform to which another host's [`Self::proof`] leads, if it holds.
    pub fn proven_id(name: &Reference, documents: &[Vec<u8>]) -> Option<ImageId> {
        let (config, manifests) = documents.split_last()?;
        check_chain(&name.digest.as_ref()?.parse().ok()?, manifests, config).ok()?;
        Some(Digest::of(config))
    }
}
