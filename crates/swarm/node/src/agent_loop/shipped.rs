//! Finds the archives with the files of a Compose project that a task mounts, such as `./conf`. A deploy stores each
//! archive either in a swarm config or in an image.

use skep_engine::container::ShippedFiles;
use skep_image::ImageStore;
use skep_model::containers::secret::SecretBytes;
use skep_model::containers::shipped::{Archive, MAX_TREE_BYTES, Shipped};
use skep_model::services::task::Task;

use super::executor::TaskContext;

/// The error is for the user.
pub(super) async fn archives(
    task: &Task,
    context: &TaskContext,
    images: &ImageStore,
) -> Result<Vec<ShippedFiles>, String> {
    let mut all = Vec::new();
    for Shipped { archive, target, is_seed, rules } in &task.spec.container.shipped {
        let archive = match archive {
            Archive::Config { id, name } => context
                .configs
                .get(id)
                .map(|config| config.data.clone())
                .ok_or_else(|| format!("config {name} not found")),
            Archive::Image(id) => {
                let images = images.clone();
                let id = id.clone();
                let read = skep_os::try_blocking(move || images.read_archive(&id, MAX_TREE_BYTES as u64)).await;
                read.map(SecretBytes).map_err(|error| error.sentence())
            }
        };
        let archive = archive.map_err(|reason| format!("cannot get the shipped files for {target}: {reason}"))?;
        let rules = rules.clone().unwrap_or_default();
        all.push(ShippedFiles { target: target.clone(), is_seed: *is_seed, rules, archive });
    }
    Ok(all)
}
