//! Applies the changes that create, relabel and remove secrets and configs.

use std::sync::Arc;

use skep_model::Labels;
use skep_model::containers::secret::Blob;
use skep_model::error::RpcCode;

use super::{Done, Entry};
use crate::blobs::BlobId;
use crate::event::Object;
use crate::refused::Refused;
use crate::view::folded;

impl Entry {
    pub(super) fn create_blob<Id: BlobId>(&mut self, blob: &Blob<Id>) -> Done {
        let table = Id::table(&self.view);
        if table.by_id.contains_key(&blob.id) || table.names.contains_key(&folded(&blob.name)) {
            let text = format!("{} {} already exists", Id::KIND, blob.name);
            return Err(Refused::NameConflict(RpcCode::AlreadyExists.text(text)));
        }
        // The proposer rewrote a resource into its old form before it knew of the conversion.
        if self.view.converted && Id::hides(blob).is_some() {
            return Err(Refused::OutOfSequence);
        }
        self.replace_blob(None, Some(Blob { meta: self.created(), ..blob.clone() }));
        Ok(())
    }

    pub(super) fn label_blob<Id: BlobId>(&mut self, id: &Id, labels: &Labels) -> Done {
        let old = self.blob(id)?;
        if old.labels != *labels {
            let new = Blob { labels: labels.clone(), meta: self.touched(old.meta), ..(*old).clone() };
            self.replace_blob(Some(old), Some(new));
        }
        Ok(())
    }

    pub(super) fn remove_blob<Id: BlobId>(&mut self, id: &Id) -> Done {
        let old = self.blob(id)?;
        self.view.blob_unused(&old)?;
        self.replace_blob(Some(old), None);
        Ok(())
    }

    fn blob<Id: BlobId>(&self, id: &Id) -> Result<Arc<Blob<Id>>, Refused> {
        Id::table(&self.view).get(id).cloned().ok_or_else(|| Refused::not_found(Id::KIND, id))
    }

    /// Stores or removes a blob. The event of a hidden secret is that of the resource that it holds.
    fn replace_blob<Id: BlobId>(&mut self, old: Option<Arc<Blob<Id>>>, new: Option<Blob<Id>>) {
        let new = new.map(Arc::new);
        let hidden = new.iter().chain(&old).find_map(|blob| Id::hides(blob));
        let before = hidden.as_ref().and_then(|key| self.view.resource(key)).cloned();
        match (&old, &new) {
            (_, Some(new)) => self.view.put_blob(new.clone()),
            (Some(old), None) => drop(self.view.take_blob(&old.id)),
            (None, None) => return,
        }
        match hidden.map(|key| self.view.resource(&key).cloned()) {
            None => self.emit(Id::event(old, new)),
            Some(after) if after != before => self.emit(Object::Resource(before, after)),
            Some(_) => {}
        }
    }
}
