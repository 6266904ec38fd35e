//! Runs one build step that makes a layer. It takes the layer from a cache, or performs the step and caches the result.
//!
//! A step that reads another stage has two cache keys. The quick key is computed from the ids of that stage's layers,
//! without reading a file. The second key is computed from the content of the files that the step reads, so it still
//! matches if only other files of that stage have changed.

use std::path::Path;
use std::sync::Arc;

use skep_build::key;
use skep_build::step::{Action, Input, Stage};
use skep_image::Lease;
use skep_os::clock::now;
use skep_os::locked;

use super::{Content, Job, Snapshot, entitlements};
use crate::cache::Record;
use crate::error::{BuildError, Result};
use crate::files::{Destination, Selected};
use crate::progress::Task;

pub(super) struct Done {
    pub(super) record: Record,
    pub(super) layer: Lease,
    pub(super) is_cached: bool,
}

impl Job {
    pub(super) async fn step(
        self: &Arc<Self>,
        stage: &Stage,
        text: &str,
        action: &Action,
        below: &Snapshot,
        contents: Vec<Content>,
        task: &Task,
    ) -> Result<Done> {
        let mut chain = below.chain.clone();
        if let Action::Run(run) = action {
            if self.host.tenant.is_some() {
                crate::tenant::check_run(run, &self.request)?;
            }
            entitlements::check(run, &self.host.config, &self.request.entitlements)?;
            chain += self.request.get("add-hosts");
        }
        let layers_of = |content: &Content| match content {
            Content::Layers(snapshot) => Some(key::hash(&snapshot.layers.layers())),
            Content::Files(_) => None,
        };
        let by_layers = contents.iter().map(layers_of).collect::<Option<Vec<_>>>().filter(|_| !contents.is_empty());
        let quick_key = by_layers.map(|layers| self.host.scoped(key::of_step(&chain, action, &layers)));
        if let Some(key) = quick_key.as_ref().filter(|_| !stage.ignores_cache)
            && let Some(done) = self.look_up(key).await
        {
            return self.remember(vec![key.clone()], text, done).await;
        }
        let inputs: Vec<_> = action.inputs().into_iter().cloned().zip(contents.clone()).collect();
        let read = move |job: &Self| inputs.iter().map(|(input, content)| job.select(input, content)).collect();
        let (selected, digests): (Vec<_>, Vec<_>) = self.blocking(read).await?;
        let key = self.host.scoped(key::of_step(&chain, action, &digests));
        let keys = quick_key.into_iter().chain([key.clone()]).collect();
        // Builds that reach the same step together run it once.
        let slot = self.host.cache.slot(&key);
        let _alone = slot.lock.write().await;
        if !stage.ignores_cache
            && let Some(done) = self.look_up(&key).await
        {
            return self.remember(keys, text, done).await;
        }
        let layers = below.layers.clone();
        let layer = match action.clone() {
            Action::Run(run) => {
                Box::pin(self.run(run, layers, contents.into_iter().zip(selected).collect(), task)).await?
            }
            action => self.blocking(move |job| job.write_files(&action, &layers, &selected)).await?,
        };
        let record =
            Record { key, layer: layer.layers()[0].clone(), created: now(), is_private: action.uses_secrets() };
        self.remember(keys, text, Done { record, layer, is_cached: false }).await
    }

    /// Returns the files of an input, and their digest. Blocks.
    fn select(&self, input: &Input, content: &Content) -> Result<(Selected, String)> {
        let selected = Selected::new(self.files(content)?, input).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound if matches!(content, Content::Files(_)) => {
                crate::error::invalid(format!("{error} in the build context, or excluded by .dockerignore"))
            }
            _ => BuildError::from(error),
        })?;
        let digest = key::of_files(&*selected.files, &selected.matches)?;
        Ok((selected, digest))
    }

    /// Performs a `COPY`, `ADD`, `WORKDIR` or `VOLUME`, and returns its layer. Blocks.
    fn write_files(&self, action: &Action, below: &Lease, selected: &[Selected]) -> Result<Lease> {
        let workspace = self.mount(below)?;
        let mut destination = Destination::new(workspace.root());
        let owner = |name: &str| (!name.is_empty()).then(|| workspace.owner(name)).transpose();
        if let Action::Copy(copy) = action {
            destination.owner = owner(&copy.owner)?;
            destination.chmod = &copy.chmod;
            destination.copy(selected, &copy.destination)?;
        } else if let Action::MakeDirectory { path, owner: user } = action {
            // `USER` may name a user that a later step creates.
            destination.owner = owner(user).unwrap_or_default();
            destination.make_directory(Path::new(path))?;
        } else if let Action::MakeVolumes(paths) = action {
            for path in paths {
                destination.make_directory(Path::new(path)).map_err(|error| match error.kind() {
                    std::io::ErrorKind::NotADirectory => {
                        crate::error::invalid(format!("cannot mount volume over existing file, file exists {path}"))
                    }
                    _ => error.into(),
                })?;
            }
        }
        Ok(self.images().adopt_layer(workspace.unmount())?)
    }

    fn uses_only_imports(&self) -> bool {
        self.request.is_classic && !self.request.cache_imports.is_empty()
    }

    pub(super) fn has_cache(&self) -> bool {
        !self.uses_only_imports() || self.imported.get().is_some_and(|records| !records.is_empty())
    }

    /// Looks for a step's result in `--cache-from`, then on this host, then on its peers. Imported caches come first,
    /// because their later steps match only on top of their own layers.
    async fn look_up(&self, key: &str) -> Option<Done> {
        let mut found = self.imported.get().and_then(|records| records.get(key)).cloned();
        if found.is_none() && !self.uses_only_imports() {
            let lease = |record: &Record| self.images().lease_layers(std::slice::from_ref(&record.layer)).ok();
            found = match self.host.cache.record(key).and_then(|record| Some((lease(&record)?, record))) {
                Some((layer, record)) => Some((record, layer)),
                None => self.search.as_ref()?.fetch(key).await,
            };
        }
        found.map(|(record, layer)| Done { record, layer, is_cached: true })
    }

    /// Stores a result in the cache, under keys that this host computed. The key inside an imported record is not used,
    /// because an image could name the key of any step there.
    async fn remember(self: &Arc<Self>, keys: Vec<String>, text: &str, done: Done) -> Result<Done> {
        let text = text.to_owned();
        self.blocking(move |job| {
            for key in keys {
                job.host.cache.keep_record(&job.host.cache.slot(&key), &text, &done.record)?;
                locked(&job.records).insert(key, (done.record.clone(), done.layer.clone()));
            }
            Ok(done)
        })
        .await
    }
}
