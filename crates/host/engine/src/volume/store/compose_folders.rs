//! Remembers which host folders the containers of `docker compose` had mounted writable, even after
//! `docker compose down`. Without this record, a skep deploy of that project from another machine would not know that
//! these folders hold data. The methods block.

use skep_model::Labels;
use skep_model::data::volume::ComposeFolder;
use skep_model::services::storage::is_system_path;
use skep_os::locked;

use super::{VolumeStore, write_json};

/// The file of the notes. Not a valid volume name.
const NOTES: &str = ".compose-folders.json";
/// Limit of the notes. Beyond it, the oldest are forgotten.
const MAX_NOTES: usize = 256;

impl VolumeStore {
    /// Notes that a container with these labels can write to `path`, if it belongs to a Compose project.
    pub(crate) fn note_compose_folder(&self, container_labels: &Labels, path: &str) {
        let label = |key: &str| container_labels.get(&format!("com.docker.compose.{key}")).cloned();
        let (Some(project), Some(directory)) = (label("project"), label("project.working_dir")) else { return };
        let folder = ComposeFolder { project, directory, path: path.to_owned() };
        let _layout = locked(&self.inner.layout);
        let mut notes = self.compose_folders();
        if is_system_path(path) || notes.contains(&folder) {
            return;
        }
        notes.insert(0, folder);
        notes.truncate(MAX_NOTES);
        if let Err(error) = write_json(&self.inner.root.join(NOTES), &notes) {
            tracing::warn!(path, %error, "cannot note a folder of Compose, so a deploy will not look for its data");
        }
        self.note_change();
    }

    pub(super) fn compose_folders(&self) -> Vec<ComposeFolder> {
        serde_json::from_slice(&std::fs::read(self.inner.root.join(NOTES)).unwrap_or_default()).unwrap_or_default()
    }
}
