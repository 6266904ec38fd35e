//! Protects the data that an earlier `docker compose up` left in a relative bind mount on a node. While that data
//! exists, a deploy may not fill the mount with the client's files.

use skep_model::data::volume::{ComposeFolder, HostVolumes};
use skep_model::deploys::stack::tree::TreeRequest;
use skep_model::path::clean;
use skep_model::services::storage::is_within;
use skep_store::View;

use crate::intent::Consent;
use crate::kinds::storage::volume_facts::exists;

pub(super) fn refusal(view: &View, stack: &str, requested: &TreeRequest, consent: &Consent) -> Option<String> {
    let (tree, shown) = (&requested.tree, requested.tree.shown(""));
    let is_setting = tree.is_file && tree.data.is_empty();
    if is_setting || exists(view, &tree.volume) || consent.leave_data.contains(&shown) {
        return None;
    }
    let client_has_path = !requested.seed.parts.is_empty() || !requested.importable.is_empty();
    let is_left = |folder: &&ComposeFolder| {
        let root = clean(&format!("{}/{}", folder.directory, tree.relative));
        // A client with that very path is taken to be on the node, so it sends the data.
        let is_sent = client_has_path && root == clean(&tree.path);
        folder.project == stack && is_within(&folder.path, &root) && !is_sent
    };
    view.nodes().find_map(|node| {
        let report = view.get::<HostVolumes>(node.id.as_str())?.spec;
        let (ComposeFolder { directory, path, .. }, host) =
            (report.compose_folders.iter().find(is_left)?, &node.description.hostname);
        Some(format!(
            "nothing was deployed, because {shown} would lack the data that Compose has left in {path} on {host}.\n\
             To keep it, write that absolute path in the file, or run `skep deploy` once in {directory} there.\n\
             To go on without it, add: --give-up {shown}"
        ))
    })
}
