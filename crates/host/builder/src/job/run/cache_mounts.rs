//! Cache mounts (`RUN --mount=type=cache`): chooses the directory that a step gets, and locks it according to its
//! sharing mode.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use skep_build::key;
use skep_build::step::{Action, CacheMount, Mount, MountKind, Permissions, Sharing};

use super::Setup;
use crate::cache::{self, Slot};
use crate::error::Result;
use crate::files::{Destination, Selected};
use crate::job::{Content, Job};

/// A cache, its mount, and the files that fill it when it is new.
type CacheUse<'a> = (&'a CacheMount, &'a Mount, Option<(Content, Selected)>);

impl Job {
    /// `--no-cache` finds the entries of a cache mount by this text, so a tenant's begins differently from any other.
    fn description(&self, cache: &CacheMount) -> String {
        let id = cache.id.trim_start_matches('/');
        match &self.host.tenant {
            Some(tenant) => format!("{:?}: cache mount {id}", tenant.name),
            None => format!("cache mount {id}"),
        }
    }

    /// Removes the cache mounts of the stages that `--no-cache` covers. Blocks.
    pub(in crate::job) fn empty_cache_mounts(&self) -> Result<()> {
        let stages = self.plans.get().into_iter().flatten().flat_map(|plan| &plan.stages);
        for step in stages.filter(|stage| stage.ignores_cache).flat_map(|stage| &stage.steps) {
            let Some(Action::Run(run)) = &step.action else { continue };
            for mount in &run.mounts {
                if let MountKind::Cache(cache) = &mount.kind {
                    self.host.cache.remove_matching(&|entry, _| entry == self.description(cache));
                }
            }
        }
        Ok(())
    }

    /// Locks and mounts a step's caches. They are locked in the order of their ids, so that two steps cannot deadlock.
    pub(super) async fn add_caches(self: &Arc<Self>, setup: &mut Setup, mut caches: Vec<CacheUse<'_>>) -> Result<()> {
        caches.sort_by_key(|(cache, ..)| &cache.id);
        for uses in caches.chunk_by(|a, b| a.0.id == b.0.id) {
            let (cache, _, seed) = uses[0].clone();
            let cache = cache.clone();
            let seed_layers = match &seed {
                Some((Content::Layers(snapshot), _)) => snapshot.layers.layers(),
                _ => &[],
            };
            let identity = key::hash(&(cache::MOUNT, &cache.id, cache.permissions, &cache.seed, seed_layers));
            let slot = self.lock_cache(setup, &self.host.scoped(identity), cache.sharing).await;
            uses.iter().for_each(|(cache, mount, _)| setup.bind(mount, &slot.data(), &cache.subpath));
            let prepare = move |job: &Self| {
                let fill = || {
                    let Permissions { uid, gid, mode } = cache.permissions;
                    let mut destination = Destination::new(&slot.data());
                    destination.copy(seed.as_ref().map_or(&[], |(_, files)| std::slice::from_ref(files)), "/")?;
                    destination.owner = Some((uid, gid));
                    destination.make_directory(Path::new(&cache.subpath))?;
                    std::os::unix::fs::chown(slot.data(), Some(uid), Some(gid))?;
                    Ok(std::fs::set_permissions(slot.data(), PermissionsExt::from_mode(mode))?)
                };
                job.host
                    .cache
                    .keep_directory(&slot, cache::MOUNT, &job.description(&cache), &fill)
                    .map(|()| slot.clone())
            };
            setup.held.push(Box::new(self.blocking(prepare).await?));
        }
        Ok(())
    }

    async fn lock_cache(&self, setup: &mut Setup, identity: &str, sharing: Sharing) -> Arc<Slot> {
        let mut id = identity.to_owned();
        loop {
            let slot = self.host.cache.slot(&id);
            match (sharing, slot.lock.clone()) {
                (Sharing::Shared, lock) => setup.held.push(Box::new(lock.read_owned().await)),
                (Sharing::Locked, lock) => setup.held.push(Box::new(lock.write_owned().await)),
                (Sharing::Private, lock) => match lock.try_write_owned() {
                    Ok(guard) => setup.held.push(Box::new(guard)),
                    Err(_) => {
                        id = key::hash(&id);
                        continue;
                    }
                },
            }
            return slot;
        }
    }
}
