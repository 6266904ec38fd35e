//! Prepares a [`Deployment`] from the files that a client has sent, or from a git commit. The Compose files are loaded
//! on threads that may block.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use skep_access::git::{check_git_request, roles_of_commit};
use skep_access::{Caller, Deployment};
use skep_builder::ClassicRequest;
use skep_catalogue::Catalogue;
use skep_compose::Problem;
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::Origin;
use skep_model::deploys::stack::forge::COMMIT_VARIABLE;
use skep_model::deploys::stack::git::{CommitFiles, DeployOptions, GitDeployRequest, GitSource};
use skep_model::deploys::stack::project::StackProject;
use skep_model::services::task::Placement;
use skep_model::worker::images::BuildHost;
use skep_model::{Labels, NodeId};
use skep_node::{Node, NodeError, node_error};
use skep_os::blocking;
use skep_store::View;
use skep_translate::{Bundle, Translation};
use tokio::sync::{OnceCell, Semaphore, watch};

use crate::builds::Messages;
use crate::catalogue::Catalogues;
use crate::commit::Commit;
use crate::completion::{Attempt, Completion};
use crate::git::{GitError, Head, Remote};
use crate::http::Roles;
use crate::project::{collect, project_of};
use crate::{boxed, builds};

/// Number of fetches at a time on one manager.
const MAX_FETCHES: usize = 4;
/// Number of commits whose submodules or LFS files one manager fetches at a time.
const MAX_COMPLETIONS: usize = 4;

/// The parts of the daemon that depend on its options, which can be reloaded.
pub trait Host: Send + Sync {
    /// Starts a build under the rules of the author's role, on this node or the named one.
    fn build<'a>(
        &'a self,
        author: &Author,
        node: Option<&'a str>,
        request: ClassicRequest,
    ) -> BoxFuture<'a, Result<Messages, String>>;
    /// Gives an image a further name under the rules of the author's role, on this node or the named one.
    fn tag<'a>(
        &'a self,
        author: &Author,
        node: Option<&'a NodeId>,
        id: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), String>>;
    /// Returns the daemon's default options of overlay networks.
    fn network_options(&self) -> Labels;
    /// Returns the free memory of the nodes that have been measured, in bytes.
    fn free_memory(&self) -> BTreeMap<NodeId, u64>;
}

/// The caller for whom a deploy is made.
#[derive(Clone)]
pub struct Author {
    /// `token ci`, `account ada` or `root`.
    pub label: String,
    pub caller: Caller,
}

impl Author {
    /// The name in a stack's history.
    pub fn name(&self) -> &str {
        self.label.split_once(' ').map_or(&self.label, |(_, name)| name)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// No image is built.
    Plan,
    Deploy,
}

/// A deploy that can be planned or written.
pub struct Ready {
    pub deployment: Deployment,
    pub warnings: Vec<String>,
    /// Empty unless the files are from git.
    pub commit: String,
    /// The branch or tag of `commit`; empty if the address names a hash.
    pub branch: String,
    pub files: Option<CommitFiles>,
}

/// A commit whose Compose files have been read. The LFS files in the contexts of its builds have not been downloaded.
pub(crate) struct Loaded {
    commit: Commit,
    roles: Roles,
    bundle: Bundle,
    translation: Translation,
    pub(crate) files: CommitFiles,
}

impl Loaded {
    pub(crate) fn has_builds(&self) -> bool {
        !self.translation.builds.is_empty()
    }

    pub(crate) fn hash(&self) -> &str {
        &self.commit.hash
    }
}

pub struct Deployer {
    pub(crate) node: Node,
    /// Has a folder for each use of git.
    folder: PathBuf,
    is_folder_emptied: OnceCell<()>,
    pub(crate) fetches: Semaphore,
    completions: Semaphore,
    catalogues: Catalogues,
    /// Stacks of which a commit is being fetched, loaded or built.
    busy: watch::Sender<BTreeSet<String>>,
}

/// A stack's turn with git. One at a time bounds the disk space that an operator can take.
pub(crate) struct Turn<'a> {
    busy: &'a watch::Sender<BTreeSet<String>>,
    stack: &'a str,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.busy.send_if_modified(|busy| busy.remove(self.stack));
    }
}

pub(crate) fn refused(problem: Problem) -> NodeError {
    NodeError::BadRequest(problem.to_string())
}

impl Deployer {
    pub fn new(node: Node, data_root: &std::path::Path) -> Self {
        Self {
            node,
            folder: data_root.join("git"),
            is_folder_emptied: OnceCell::new(),
            fetches: Semaphore::new(MAX_FETCHES),
            completions: Semaphore::new(MAX_COMPLETIONS),
            catalogues: Catalogues::default(),
            busy: watch::Sender::default(),
        }
    }

    /// Returns a node that builds for each architecture on which these services may run.
    pub fn build_hosts(
        &self,
        host: &dyn Host,
        placements: &BTreeMap<String, Placement>,
    ) -> Result<Vec<BuildHost>, NodeError> {
        let view = self.node.view()?;
        Ok(self
            .node
            .info()
            .node_id
            .map(|own| skep_control::architectures::build_hosts(&view, &own, &host.free_memory(), placements))
            .unwrap_or_default())
    }

    /// Loads a bundle. With `base`, the things that it lacks come from that revision of its stack.
    #[boxed]
    pub async fn load(
        &self,
        mut bundle: Bundle,
        base: Option<u64>,
        options: &DeployOptions,
    ) -> Result<Result<Translation, Problem>, NodeError> {
        let view = self.node.view()?;
        let monitor = options.monitor;
        let loaded = blocking(move || {
            bundle.stack_variables = view.stack_variables(&bundle.name);
            let gone = |number| NodeError::BadRequest(format!("the stack {} has no revision {number}", bundle.name));
            let base =
                base.map(|number| view.revision(&bundle.name, number).ok_or_else(|| gone(number))).transpose()?;
            Ok(skep_prepare::load(&view, bundle, base, monitor))
        });
        loaded.await
    }

    /// Makes the deploy of a bundle, whose images its sender has built.
    #[boxed]
    pub async fn prepare(
        &self,
        host: &dyn Host,
        author: &Author,
        mut bundle: Bundle,
        base: Option<u64>,
        options: &DeployOptions,
        purpose: Purpose,
    ) -> Result<Ready, NodeError> {
        bundle.role = Some(author.caller.role.clone());
        let (view, of_shell) = (self.node.view()?, bundle.variables.clone());
        let mut translation = self.load(bundle, base, options).await?.map_err(refused)?;
        if let Some(production) =
            view.as_preview(&translation.requested.name).and_then(|preview| view.current_files(preview.production))
        {
            let may_compare = author.caller.role.may_change(&production.stack);
            skep_translate::check_shell(&of_shell, &translation.requested, &production.source, may_compare)
                .map_err(refused)?;
            let shared = skep_translate::shared_values(&translation.requested.source, &production.source);
            translation.warnings.extend(shared.filter(|_| may_compare).map(Problem::new));
        }
        if purpose == Purpose::Deploy {
            translation.require_images().map_err(refused)?;
        }
        let shared_keys = skep_prepare::shared_keys(&view, &author.caller.role, &translation.requested);
        translation.warnings.extend(shared_keys.into_iter().map(Problem::new));
        let deployment = Deployment {
            pull: options.pull,
            takes_back_writers: options.takes_back_writers,
            credentials: options.registry_logins.clone(),
            default_network_options: host.network_options(),
            ..Deployment::new(translation.requested, author.name())
        };
        let warnings = translation.warnings.iter().map(Problem::to_string).collect();
        Ok(Ready { deployment, warnings, commit: String::new(), branch: String::new(), files: None })
    }

    /// Makes the deploy of a branch's present commit. `env_files` are the names of the files in its `env_file`.
    #[boxed]
    pub async fn prepare_from_git(
        &self,
        host: &dyn Host,
        author: &Author,
        stack: &str,
        requested: &GitDeployRequest,
        env_files: Vec<String>,
        purpose: Purpose,
    ) -> Result<Ready, NodeError> {
        let known = skep_prepare::known_stack(&self.node.view()?, &author.caller.role, stack);
        let remote = self.remote(author, stack, requested).await?;
        let head = remote.head().await?;
        self.hurry_followed_build(stack).await;
        let _turn = self.turn(stack).await;
        let env_files = if env_files.is_empty() { known.env_files.unwrap_or_default() } else { env_files };
        let mut loaded = self.load_commit(stack, requested, Some(env_files.clone()), remote, &head).await?;
        loaded.bundle.project = Some(StackProject { env_files, ..project_of(&loaded.commit, requested) });
        let ready = self.prepare_commit(host, author, stack, requested, loaded, purpose).await?;
        Ok(Ready { branch: head.branch().to_owned(), ..ready })
    }

    /// Returns those of these registries that the images or builds of a branch's present commit name.
    #[boxed]
    pub async fn used_registries(
        &self,
        author: &Author,
        stack: &str,
        requested: &GitDeployRequest,
        mut registries: Vec<String>,
    ) -> Result<Vec<String>, NodeError> {
        self.node.view()?;
        let remote = self.remote(author, stack, requested).await?;
        let head = remote.head().await?;
        self.hurry_followed_build(stack).await;
        let _turn = self.turn(stack).await;
        let Loaded { commit, translation, .. } = self.load_commit(stack, requested, None, remote, &head).await?;
        blocking(move || {
            let images = translation.requested.services.values().flat_map(|service| service.spec.task.named_images());
            let pulled = BTreeSet::from_iter(images.filter_map(|image| Some(image.parse::<Reference>().ok()?.domain)));
            let is_base = |registry: &str, build: &skep_translate::Build| {
                let file = crate::context::first_text(&commit, std::slice::from_ref(&build.dockerfile))
                    .ok()
                    .flatten()
                    .unwrap_or_default();
                let mut texts = build.args.values().chain([&build.dockerfile_inline]);
                registry == "docker.io"
                    || String::from_utf8_lossy(&file).contains(registry)
                    || texts.any(|text| text.contains(registry))
            };
            registries.retain(|registry| {
                pulled.contains(registry) || translation.builds.iter().any(|build| is_base(registry, build))
            });
            Ok(registries)
        })
        .await
    }

    /// Checks that the author may read the repository, and prepares the use of git.
    pub(crate) async fn remote(
        &self,
        author: &Author,
        stack: &str,
        requested: &GitDeployRequest,
    ) -> Result<Remote, NodeError> {
        let [of_preview, _] = roles_of_commit(&self.node.view()?, stack, &author.caller.role);
        check_git_request(&author.caller.role.clone().union(of_preview), stack, requested).map_err(node_error)?;
        Remote::open(self.git_folder().await?, &author.caller.role, requested).await
    }

    /// Reads the catalogue in an absolute folder or at a git address, which an admin must have chosen.
    #[boxed]
    pub async fn catalogue(&self, source: &str) -> Result<Arc<Catalogue>, NodeError> {
        self.catalogues.read(self.git_folder().await?, source).await
    }

    async fn git_folder(&self) -> Result<&std::path::Path, NodeError> {
        // A daemon that was killed has left its folders.
        let emptied = self.is_folder_emptied.get_or_try_init(|| {
            let folder = self.folder.clone();
            blocking(move || skep_os::file::empty_directory(&folder))
        });
        emptied.await.map_err(NodeError::file("empty", &self.folder))?;
        Ok(&self.folder)
    }

    /// Makes the leader look for a newer commit if it builds one, because that build has the stack's turn.
    async fn hurry_followed_build(&self, stack: &str) {
        let is_building = |view: View| view.get::<GitSource>(stack).is_some_and(|it| !it.status.building.is_empty());
        if self.node.view().is_ok_and(is_building) {
            // Without it, the leader looks after its interval.
            let _ = crate::git_status::ask_to_look(&self.node, stack).await;
        }
    }

    /// Fetches a commit, and loads its files. Without `env_files`, those of the stack's project stand for `.env`.
    pub(crate) async fn load_commit(
        &self,
        stack: &str,
        requested: &GitDeployRequest,
        env_files: Option<Vec<String>>,
        remote: Remote,
        head: &Head,
    ) -> Result<Loaded, GitError> {
        let on_own_server = remote.role.clone();
        let commit = {
            let _permit = self.fetches.acquire().await;
            Commit::fetch(remote, head).await?
        };
        let view = self.node.view()?;
        let [of_commit, _] = roles_of_commit(&view, stack, &on_own_server);
        let completion = self.completion(requested, Roles { on_own_server, of_commit });
        let env_files =
            env_files.or_else(|| Some(view.get::<StackProject>(stack)?.spec.env_files.clone())).unwrap_or_default();
        let (stack, requested) = (stack.to_owned(), requested.clone());
        let load = move |commit: &Commit| {
            let result = collect(&view, commit, stack.clone(), &requested, &env_files);
            let has_succeeded =
                result.as_ref().is_ok_and(|(_, translation)| builds::note_files(commit, &translation.builds));
            Attempt { result, has_succeeded }
        };
        let (commit, loaded) = completion.load(commit, load).await?;
        let (mut bundle, translation) = loaded.map_err(refused)?;
        bundle.commit = Some(commit.source.clone());
        if bundle.variables.contains_key(COMMIT_VARIABLE) {
            commit.note_use_of_hash();
        }
        Ok(Loaded { files: commit.files(), commit, roles: completion.roles, bundle, translation })
    }

    fn completion<'a>(&'a self, requested: &'a GitDeployRequest, roles: Roles) -> Completion<'a> {
        Completion { folder: &self.folder, requested, roles, permits: &self.completions }
    }

    /// Builds the images of a commit. The caller has the stack's turn.
    pub(crate) async fn prepare_commit(
        &self,
        host: &dyn Host,
        author: &Author,
        stack: &str,
        requested: &GitDeployRequest,
        Loaded { mut commit, roles, mut bundle, translation, files }: Loaded,
        purpose: Purpose,
    ) -> Result<Ready, NodeError> {
        if purpose == Purpose::Deploy {
            let all = translation.builds.clone();
            let load = move |commit: &Commit| Attempt { result: (), has_succeeded: builds::can_start(commit, &all) };
            commit = Box::pin(self.completion(requested, roles).load(commit, load)).await?.0;
        }
        let commit = Arc::new(commit);
        let view = self.node.view()?;
        let stored = view.registry_logins(stack);
        let [role, _] = roles_of_commit(&view, stack, &author.caller.role);
        let builder = &Author { label: author.label.clone(), caller: Caller { role, ..author.caller.clone() } };
        let options = &self.without_expired_logins(&stored, requested.options.clone()).await;
        let mut warnings = Vec::new();
        let mut work = translation.builds_by_host(self.build_hosts(host, &translation.placements_of_builds())?);
        let (files_of_commit, all_work) = (commit.clone(), work.clone());
        let (digests, translation) =
            blocking(move || (builds::digests(&files_of_commit, &translation, &all_work), translation)).await;
        let wanted = translation.wanted_images(&digests, options.pull);
        let promotions = self.promote(host, builder, stack, &wanted, purpose).await?;
        bundle.set_build_inputs(digests, &promotions, &mut work);
        if purpose == Purpose::Deploy {
            for (place, builds) in work {
                let start = |request| host.build(builder, place.node.as_deref(), request);
                for build in &builds {
                    let log = self.node.timeline_queue().build_of(&build.image);
                    let built = builds::run(&start, &builder.caller.role, &commit, build, options, log).await?;
                    bundle.add_image(&build.service, &built.id);
                    warnings.extend(built.warning);
                }
            }
        }
        let mut ready = self.prepare(host, author, bundle, None, options, purpose).await?;
        ready.deployment.origin = Origin::Git { commit: commit.hash.clone(), subject: commit.subject.clone() };
        ready.warnings.extend(warnings);
        Ok(Ready { commit: commit.hash.clone(), files: Some(files), ..ready })
    }

    /// A followed branch keeps the logins that were sent with its first deploy. One that the registry now refuses must
    /// not hide the stored one.
    async fn without_expired_logins(
        &self,
        stored: &BTreeMap<String, SecretBytes>,
        mut options: DeployOptions,
    ) -> DeployOptions {
        for registry in stored.keys() {
            let Some(sent) = skep_node::registry_auth(options.registry_logins.get(registry)) else { continue };
            if self.node.engine().images().login(sent).await.is_err_and(|error| error.is_refusal()) {
                options.registry_logins.remove(registry);
            }
        }
        options
    }

    pub(crate) async fn turn<'a>(&'a self, stack: &'a str) -> Turn<'a> {
        let mut changes = self.busy.subscribe();
        while !self.busy.send_if_modified(|busy| busy.insert(stack.to_owned())) {
            // It cannot fail while `self` has the sender.
            let _ = changes.changed().await;
        }
        Turn { busy: &self.busy, stack }
    }
}
