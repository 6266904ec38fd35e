//! Deploys, plans, rolls back and removes stacks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use skep_access::{
    Caller, Deployment, Facts, FoundImage, ImageQuery, Intent, MissingImage, Reply, StackRollback, WantedRevision,
    may_change_stack, stack_basis,
};
use skep_cluster::{NodeError, Result};
use skep_image::ImageError;
use skep_model::containers::reference::is_digest;
use skep_model::containers::secret::SecretBytes;
use skep_model::containers::shipped::fits_a_config;
use skep_model::deploys::stack::plan::StackPlan;
use skep_model::deploys::stack::request::{ArchiveRequest, Pull, ServiceRequest, StackRequest};
use skep_outbound::retry::{PATIENCE, patiently};
use skep_store::{Batch, Format, Store};
use tokio_util::sync::CancellationToken;

use super::{Node, registry_auth};
use crate::boxed;
use crate::clock::now;
use crate::denial::node_error;

/// Time limit for looking up one image. A deploy is refused after it, so it is longer than that of a single service.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(50);
/// After this time a look-up is begun a second time beside the first, whose request a registry may have lost.
const SECOND_LOOKUP_AFTER: Duration = Duration::from_secs(25);
const PARALLEL_LOOKUPS: usize = 16;

/// The answer to a deploy or a rollback. The leader rolls the revision out afterwards.
pub struct Accepted {
    pub revision: WantedRevision,
    pub warnings: Vec<String>,
}

impl Accepted {
    fn of(mut reply: Reply) -> Result<Self> {
        let revision = reply.revisions.pop().ok_or_else(|| NodeError::Internal("a deploy named no revision".into()))?;
        Ok(Self { revision, warnings: reply.warnings })
    }
}

impl Node {
    #[boxed]
    pub async fn stack_deploy(&self, caller: &Caller, deployment: Deployment) -> Result<Accepted> {
        Accepted::of(self.write_deployment(caller, deployment).await?)
    }

    /// Makes a revision, or the run of [`Deployment::run`].
    #[boxed]
    pub async fn write_deployment(&self, caller: &Caller, mut deployment: Deployment) -> Result<Reply> {
        self.check_stack_access(caller, &deployment.requested.name).await?;
        self.complete(&mut deployment).await?;
        self.write(caller, Intent::Deploy(Box::new(deployment))).await
    }

    /// Returns what [`Node::stack_deploy`] would do now, and writes nothing.
    #[boxed]
    pub async fn stack_plan(&self, caller: &Caller, mut deployment: Deployment) -> Result<StackPlan> {
        let name = deployment.requested.name.clone();
        self.check_stack_access(caller, &name).await?;
        self.complete(&mut deployment).await?;
        let newer = self.newer_images(&deployment)?;
        let mut plan = self.plan(caller, &name, &Intent::Deploy(Box::new(deployment))).await?;
        let keeps_image = |name: &str| {
            plan.services
                .iter()
                .any(|service| service.name == name && service.changes.iter().all(|change| change.field != "image"))
        };
        for (name, image) in newer.iter().filter(|(name, _)| keeps_image(name)) {
            plan.warnings
                .push(format!("{name} keeps its image, though the manager has a newer {image}: --pull takes it"));
        }
        Ok(plan)
    }

    /// Returns the services whose tags name a newer image on this host, as after `docker build` or `docker pull`.
    fn newer_images(&self, deployment: &Deployment) -> Result<Vec<(String, String)>> {
        let view = self.view()?;
        let created = |name: &str| Some(self.engine().images().inspect(name).ok()?.summary.created);
        let newer = |(name, requested): (&String, &ServiceRequest)| {
            let (tag, pinned) =
                (&requested.spec.task.container.image, &view.find_service(name).ok()?.spec.task.container.image);
            // The digest of an image that no registry has is its id.
            let running = created(pinned).or_else(|| created(pinned.split_once('@')?.1))?;
            (requested.built.is_none() && created(tag)? > running).then(|| (name.clone(), tag.clone()))
        };
        let may_miss_one = !deployment.pull && deployment.with_old_variables.is_none();
        Ok(deployment.requested.services.iter().filter(|_| may_miss_one).filter_map(newer).collect())
    }

    #[boxed]
    pub async fn stack_roll_back(&self, caller: &Caller, mut rollback: StackRollback) -> Result<Accepted> {
        self.complete_rollback(&mut rollback).await?;
        Accepted::of(self.write(caller, Intent::RollBackStack(rollback)).await?)
    }

    /// Returns what [`Node::stack_roll_back`] would do now, and writes nothing.
    #[boxed]
    pub async fn stack_plan_rollback(&self, caller: &Caller, mut rollback: StackRollback) -> Result<StackPlan> {
        self.complete_rollback(&mut rollback).await?;
        let name = rollback.stack.clone();
        self.plan(caller, &name, &Intent::RollBackStack(rollback)).await
    }

    /// Returns at once. The stack is gone when the leader has removed its resource.
    #[boxed]
    pub async fn stack_remove(&self, caller: &Caller, name: &str) -> Result<()> {
        self.check_stack_access(caller, name).await?;
        self.write(caller, Intent::RemoveStack { name: name.to_owned() }).await.map(drop)
    }

    /// Checks the caller's role, and that every host's release knows stacks.
    async fn check_stack_access(&self, caller: &Caller, stack: &str) -> Result<()> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        may_change_stack(&view, caller, stack).map_err(node_error)?;
        if !view.is_converted() {
            // Only the leader knows the workers' releases. It refuses this empty batch, and names the older hosts.
            manager.settle(Batch::new(now(), Vec::new()).needing_on_workers(Format::RESOURCES)).await?;
        }
        Ok(())
    }

    async fn complete_rollback(&self, rollback: &mut StackRollback) -> Result<()> {
        match &mut rollback.keys.reloaded {
            Some(reloaded) => self.complete(reloaded).await,
            None => Ok(()),
        }
    }

    /// Does the work on a deploy that needs this host's volumes and images.
    async fn complete(&self, deployment: &mut Deployment) -> Result<()> {
        for requested in [&mut deployment.requested].into_iter().chain(&mut deployment.with_old_variables) {
            // A volume that was created just before the deploy may not be in this host's report yet.
            requested.external_volumes.retain(|name| self.engine().volumes().inspect(name).is_err());
            requested.services.values_mut().try_for_each(|service| self.name_image_id(service))?;
            self.ship_large_files(requested).await?;
        }
        Ok(())
    }

    /// Turns `image: sha256:…` into `NAME@sha256:…`, because nodes pass images to each other by name.
    fn name_image_id(&self, service: &mut ServiceRequest) -> Result<()> {
        let id = &mut service.spec.task.container.image;
        if is_digest(id) {
            let tag =
                self.engine().images().inspect(id).ok().and_then(|image| image.summary.repo_tags.into_iter().next());
            let unknown = || {
                NodeError::BadRequest(format!("the manager has no tagged image {id}: load it, and run `docker tag`"))
            };
            *id = format!("{}@{id}", tag.ok_or_else(unknown)?);
            service.pull = Pull::Never;
        }
        Ok(())
    }

    /// Replaces each archive that is too large for a config by an image.
    async fn ship_large_files(&self, requested: &mut StackRequest) -> Result<()> {
        let mut shipped: BTreeMap<String, String> = BTreeMap::new();
        for files in requested.services.values_mut().flat_map(|service| &mut service.files) {
            let ArchiveRequest::Bytes(archive) = &mut files.archive else { continue };
            if fits_a_config(&archive.0) {
                continue;
            }
            let id = match shipped.get(&files.name) {
                Some(id) => id.clone(),
                None => self.ship_archive(std::mem::take(&mut archive.0)).await.map_err(|error| {
                    NodeError::Internal(format!("cannot store the files for {}: {error}", files.target))
                })?,
            };
            shipped.insert(files.name.clone(), id.clone());
            files.archive = ArchiveRequest::Layer(id);
        }
        Ok(())
    }

    /// Applies the intent's batches to a scratch store, and has the leader's own code say what follows from them.
    #[boxed]
    pub async fn plan(&self, caller: &Caller, stack: &str, intent: &Intent) -> Result<StackPlan> {
        let manager = self.inner.manager()?;
        let before = manager.view();
        let mut scratch = Store::from(before.clone());
        let mut facts = Facts { is_plan: true, ..Facts::default() };
        let Reply { warnings, data, .. } = loop {
            let view = scratch.view();
            let admitted = self.decide(&manager, &view, caller, intent, &mut facts).await?;
            scratch.apply(view.index() + 1, view.term(), &admitted.batch).map_err(NodeError::Store)?;
            if !admitted.reply.is_partial {
                break admitted.reply;
            }
        };
        let basis = stack_basis(&before, stack);
        let stack = stack.to_owned();
        // The request is dropped when its client leaves, which does not stop a blocking thread.
        let abandoned = CancellationToken::new();
        let _on_drop = abandoned.clone().drop_guard();
        let is_abandoned = move || abandoned.is_cancelled();
        let preview =
            move || skep_control::deploy_plan::plan_deploy(&before, scratch.read(), &stack, data, now(), is_abandoned);
        let plan = tokio::task::spawn_blocking(preview).await;
        let plan = plan.map_err(|error| NodeError::Internal(format!("cannot make the plan: {error}")))?;
        plan.data.check().map_err(NodeError::BadRequest)?;
        Ok(StackPlan { basis, warnings, ..plan })
    }

    pub(super) async fn look_up_images(
        &self,
        queries: BTreeMap<ImageQuery, Option<SecretBytes>>,
    ) -> Vec<(ImageQuery, std::result::Result<FoundImage, MissingImage>)> {
        let lookups = Vec::from_iter(queries.into_iter().map(|(query, credentials)| self.look_up(query, credentials)));
        stream::iter(lookups).buffer_unordered(PARALLEL_LOOKUPS).collect().await
    }

    async fn look_up(
        &self,
        query: ImageQuery,
        credentials: Option<SecretBytes>,
    ) -> (ImageQuery, std::result::Result<FoundImage, MissingImage>) {
        let ask = || self.look_up_image(&query.image, registry_auth(credentials.as_ref()), query.is_on_nodes);
        let second = async {
            tokio::time::sleep(SECOND_LOOKUP_AFTER).await;
            ask().await
        };
        let either = async {
            tokio::select! {
                first = patiently(PATIENCE, ImageError::may_pass, ask) => first,
                Ok(found) = second => Ok(found),
            }
        };
        let found = match tokio::time::timeout(LOOKUP_TIMEOUT, either).await {
            Ok(Ok(found)) => Ok(FoundImage {
                digest: found.digest,
                volumes: found.volumes,
                database_variables: found.database_variables,
                architectures: found.architectures,
            }),
            Ok(Err(ImageError::Unavailable(reason))) => Err(MissingImage::Unavailable(reason)),
            Ok(Err(error)) if error.is_without_verdict() => Err(MissingImage::WithoutRegistry(error.to_string())),
            Ok(Err(error)) => Err(MissingImage::NotFound(error.to_string())),
            Err(_) => {
                Err(MissingImage::Unavailable(format!("there was no answer within {} s", LOOKUP_TIMEOUT.as_secs())))
            }
        };
        (query, found)
    }
}
