//! The inputs of admission that are not in the swarm's state: the time, random numbers, and the results of I/O that the
//! daemon does on request, such as looking up an image.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::backup::{RecoveryKey, Snapshot, Target, TargetSlot};
use skep_model::data::seed::{Survey, SurveyQuery};
use skep_model::data::volume::database::Examination;
use skep_model::nodes::cluster::{ClusterSpec, JoinTokens, RootCa, UnlockKey};
use skep_model::{Labels, NodeId, Timestamp};

use crate::intent::SigningRoot;

/// It has no `Debug`, which would show keys.
#[derive(Clone, Default)]
pub struct Facts {
    pub now: Timestamp,
    /// Random bits for a new object's id. They are public.
    pub id: u128,
    /// Random bytes for new keys.
    pub keys: [[u8; 32]; 2],
    /// Random bytes for a key that only managers know. The same write may send `keys` to workers.
    pub manager_key: [u8; 32],
    /// Raft ids of the managers that consensus can lose and keep its quorum.
    pub dispensable_managers: BTreeSet<u64>,
    /// The batch will only be tried on a scratch store, so a stack's images need not be built yet.
    pub is_plan: bool,

    // Each of these is empty until its fact request has run.
    /// Results of looking up an id or name among this host's own networks: the network's name, or `None`.
    pub local_networks: BTreeMap<String, Option<String>>,
    pub image: Option<ImageLookup>,
    pub images: BTreeMap<ImageQuery, Result<FoundImage, MissingImage>>,
    /// Meanings of a service's images, by [`NameQuery::image`].
    pub meanings: BTreeMap<String, Meaning>,
    pub images_on_nodes: BTreeMap<String, ImageOnNodes>,
    /// By the volume's name and the question. `None` if the home did not answer.
    pub surveys: BTreeMap<(String, SurveyQuery), Option<Survey>>,
    /// By the service's name. The error says why its server did not answer.
    pub examinations: BTreeMap<String, Result<Examination, String>>,
    pub proxy_ports: Option<BTreeSet<u16>>,
    /// PEM texts. The error says why the proxy could not use one.
    pub certificates: Vec<(SecretBytes, Result<(), String>)>,
    pub swarm_keys: Option<SwarmKeys>,
    pub join_token: Option<NewJoinToken>,
    pub proxy_problems: Option<Vec<String>>,
    pub target_content: Option<TargetContent>,
    /// The repositories of the swarm's backup target that were asked for so far.
    pub listings: Option<Vec<Listing>>,
}

/// Work that the daemon does only for an authorized caller. Each fact request fills one member of [`Facts`].
#[derive(Debug)]
pub enum FactRequest {
    /// Looks for networks of this host by name or id: [`Facts::local_networks`].
    FindLocalNetworks(Vec<String>),
    /// Finds the ports on which the proxy serves routes: [`Facts::proxy_ports`].
    FindProxyPorts,
    /// Looks up the images of a stack, each with its credentials: [`Facts::images`].
    LookUpImages(BTreeMap<ImageQuery, Option<SecretBytes>>),
    /// Asks a volume's home what tasks have written: [`Facts::surveys`]. The request fails without an answer that
    /// `is_needed`.
    SurveyVolume { name: String, home: NodeId, query: SurveyQuery, is_needed: bool },
    /// Asks a service's running PostgreSQL what a major upgrade needs: [`Facts::examinations`].
    ExamineDatabase { service: String, home: NodeId },
    /// Asks a registry or the nodes for a digest: [`Facts::image`].
    ResolveImage { image: Box<Reference>, credentials: Option<SecretBytes> },
    /// Finds out what the images of a service stand for now: [`Facts::meanings`].
    FindMeanings(Vec<NameQuery>),
    /// Asks the nodes which of their own images these names lead to: [`Facts::images_on_nodes`].
    FindImagesOnNodes(Vec<NodeImageQuery>),
    /// Parses a PEM text: [`Facts::certificates`].
    CheckCertificate(SecretBytes),
    /// Makes the keys that an update of the swarm may need: [`Facts::swarm_keys`].
    MakeSwarmKeys { spec: Box<ClusterSpec>, root: SigningRoot },
    /// Makes a token for the root with this digest: [`Facts::join_token`].
    MakeJoinToken { root_digest: String },
    /// Lists the problems that these settings would add to the proxy's configuration: [`Facts::proxy_problems`].
    TryProxySettings(Labels),
    /// Opens or creates the repository of the swarm's state, and writes to it: [`Facts::target_content`].
    ProbeTarget { target: Box<Target>, key: RecoveryKey },
    /// Adds a listing for each of these volumes to [`Facts::listings`]. Without names: for all in the target.
    ListSnapshots(TargetSlot, Vec<String>),
    /// The same for all repositories. A target that does not answer gives one listing with that problem.
    TryToListSnapshots(TargetSlot),
}

/// The content that a probe has found in a backup target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetContent {
    /// It had no repository, and now has one for the key.
    New,
    /// It has repositories, and the key opens them.
    HasBackups,
    HasOtherKey,
}

/// The snapshots in one volume's repository. A volume that was never backed up has an empty listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub name: String,
    /// The oldest comes first.
    pub snapshots: Vec<Snapshot>,
    /// Ids of the snapshots that cannot be decrypted.
    pub damaged: Vec<String>,
    /// The reason why the repository cannot be read.
    pub problem: Option<String>,
}

#[derive(Clone, Debug)]
pub struct NameQuery {
    /// The name that a client wrote. With a digest, only the digest's origin is asked for.
    pub image: String,
    pub credentials: Option<SecretBytes>,
    /// The swarm's stored login. It is tried if the registry refuses `credentials`, which may have expired.
    pub stored_login: Option<SecretBytes>,
    /// The service has a pin already, so a node that does not answer is no reason to do without one.
    pub is_pinned: bool,
    /// Only an admin may name an image by the first digits of its id. An operator could try them all.
    pub may_be_short_id: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// The name stands for this digest in its registry, or for this id among the nodes.
    Digest(String),
    /// Each node runs its own image of that name.
    PerNode,
    /// The client has asked this manager for the tag, and was given this id.
    PinOfTag,
    /// The client has asked for this very digest, so its user wrote it.
    PinOfUser,
    Unknown,
}

#[derive(Clone, Debug)]
pub enum ImageLookup {
    /// The image exists. One that is built into skep has no digest.
    Found {
        digest: Option<String>,
    },
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageQuery {
    pub image: Reference,
    /// No registry is asked. With a digest, a node must have that image under that name.
    pub is_on_nodes: bool,
}

/// The reason why the look-up of an image has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingImage {
    NotFound(String),
    /// A registry or a node was too slow or too busy to tell.
    Unavailable(String),
    /// No node offers it, and its registry could not be asked.
    WithoutRegistry(String),
}

#[derive(Clone, Debug, Default)]
pub struct FoundImage {
    /// The architectures for which it exists; empty if they are not known.
    pub architectures: Vec<String>,
    /// `None` if each node runs its own image of that name.
    pub digest: Option<String>,
    /// Paths of its `VOLUME`s.
    pub volumes: Vec<String>,
    /// See [`skep_model::data::volume::database::facts_of_image`].
    pub database_variables: Vec<String>,
}

#[derive(Clone)]
pub struct SwarmKeys {
    /// The root after the update; the current one if the update does not concern it.
    pub root_ca: RootCa,
    pub join_tokens: JoinTokens,
    pub unlock_key: UnlockKey,
}

#[derive(Clone)]
pub struct NewJoinToken {
    pub text: String,
    pub secret_digest: String,
}

/// The nodes' answers about an image's name. They leave out what came from a registry under that name.
#[derive(Clone, Debug, Default)]
pub struct ImageOnNodes {
    /// The images that have the name, without its digest.
    pub ids_of_name: BTreeSet<String>,
    /// Those of them that a node has built.
    pub built: BTreeSet<String>,
    /// True if its digest is the id of some image.
    pub is_id: bool,
    /// True if the registry was asked, and has not served the image.
    pub is_denied: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeImageQuery {
    pub image: String,
    /// Also ask whether the registry serves the image with `credentials`.
    pub asks_registry: bool,
    pub credentials: Option<SecretBytes>,
}
