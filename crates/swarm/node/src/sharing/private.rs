//! Handles images in private registries: gets the current logins for a pull, and finds a copy on another node if the
//! registry refuses these logins.

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde_bytes::ByteBuf;
use skep_cluster::message::Question;
use skep_control::logins::Logins;
use skep_image::{ImageError, ImageId, ImageStore, RegistryAuth};
use skep_model::NodeId;
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;

use super::Sharing;
use super::peer::{ANSWER_DEADLINE, Peer};
use crate::agent_loop::ServiceImages;
use crate::member::Member;

/// The answer to [`Question::Logins`]: the fields of [`Logins`].
pub(super) type LoginsAnswer = Option<(Vec<SecretBytes>, String)>;

/// Reads a service's registry credentials. Unreadable ones are ignored, as in moby.
pub fn registry_auth(credentials: Option<&SecretBytes>) -> Option<RegistryAuth> {
    let header = String::from_utf8_lossy(&credentials?.0);
    RegistryAuth::from_header(&header).ok().flatten().filter(|auth| !auth.is_empty())
}

pub(super) fn readable(logins: &Logins) -> Vec<RegistryAuth> {
    logins.auths.iter().filter_map(|auth| registry_auth(Some(auth))).collect()
}

/// Asks all wanted members that are not lost, and returns the first answer that `accept` takes.
async fn first_of<T: serde::de::DeserializeOwned, U>(
    member: &Member,
    is_wanted: impl Fn(&NodeId) -> bool,
    question: &Question,
    accept: impl Fn(T) -> Option<U>,
) -> Option<U> {
    let peers = Peer::all(member, |id| is_wanted(id) && !member.has_lost(id));
    let mut answers: FuturesUnordered<_> = peers.iter().map(|peer| peer.ask::<T>(question, ANSWER_DEADLINE)).collect();
    while let Some(answer) = answers.next().await {
        if let Some(accepted) = answer.ok().and_then(&accept) {
            return Some(accepted);
        }
    }
    None
}

/// Returns the id of a copy of `NAME@DIGEST` on one of the wanted nodes, with its proof. The proof is checked, so any
/// node may give it. A worker must name the id.
pub(super) async fn find_copy(
    member: &Member,
    is_wanted: impl Fn(&NodeId) -> bool,
    name: &Reference,
    id: Option<&ImageId>,
) -> Option<(ImageId, Vec<Vec<u8>>)> {
    name.digest.as_ref()?;
    let question = Question::Proof { image: name.to_string(), id: id.map(ImageId::to_string) };
    let accept = |answer: Option<Vec<ByteBuf>>| {
        let documents = Vec::from_iter(answer?.into_iter().map(ByteBuf::into_vec));
        let proven = ImageStore::proven_id(name, &documents)?;
        id.is_none_or(|id| *id == proven).then_some((proven, documents))
    };
    first_of(member, is_wanted, &question, accept).await
}

impl ServiceImages for Sharing {
    fn pull<'a>(&'a self, image: &'a str, own: Option<&'a SecretBytes>) -> BoxFuture<'a, Result<(), ImageError>> {
        self.pull_for_service(image, own).boxed()
    }
}

impl Sharing {
    async fn pull_for_service(&self, image: &str, own: Option<&SecretBytes>) -> Result<(), ImageError> {
        let name = image.parse::<Reference>()?;
        let mut logins = self.logins(&name).await;
        own.into_iter().for_each(|auth| logins.add(auth));
        let auths = readable(&logins);
        match self.images.pull_for_task(image, &auths).await {
            Err(error) if !auths.is_empty() && error.blames_login(&name.domain) => {
                Err(ImageError::LoginRefused(logins.refusal(&name, &error.sentence())))
            }
            outcome => outcome,
        }
    }

    /// Returns the logins that the swarm has now for an image that this host needs. There are none while no manager of
    /// this release answers.
    async fn logins(&self, name: &Reference) -> Logins {
        let Some(member) = self.member() else { return Logins::default() };
        let own = member.node_id();
        if let Some(logins) = member.manager().and_then(|manager| Logins::of_node(&manager.view(), &own, name)) {
            return logins;
        }
        // A follower may not know of the task yet, so its `None` does not end the wait.
        let is_manager = |id: &NodeId| *id != own && member.knows_manager(id);
        let accept = |answer: LoginsAnswer| answer.map(|(auths, owner)| Logins { auths, owner });
        first_of(&member, is_manager, &Question::Logins(name.to_string()), accept).await.unwrap_or_default()
    }

    /// Answers [`Question::Proof`]. A member that knows the id could get all of the image's content anyway.
    pub(super) fn proof_for(&self, name: &Reference, id: Option<&str>, is_manager: bool) -> Option<Vec<ByteBuf>> {
        let documents = self.images.proof(name)?;
        let knows_id = id == Some(ImageId::of(documents.last()?).as_str());
        (is_manager || knows_id).then(|| documents.into_iter().map(ByteBuf::from).collect())
    }
}
