//! The result of an accepted write: the batch of changes to commit, its lines for the audit log, and the reply to the
//! caller.

use skep_model::data::backup::Credential;
use skep_model::deploys::stack::Revision;
use skep_model::resource::Kind;
use skep_model::services::service::ServiceSpec;
use skep_store::{Batch, Change};

use crate::audit::AuditLine;

pub struct Admitted {
    /// Guarded by the versions of the objects that the caller was authorized on.
    pub batch: Batch,
    /// Lines to write once the batch has taken effect.
    pub audit: Vec<AuditLine>,
    pub reply: Reply,
}

/// Values for the caller once the batch has taken effect.
#[derive(Clone, Default)]
pub struct Reply {
    /// Id of the object that was created, if there is one.
    pub id: String,
    /// Name of a backup's run for the second target, if there is one.
    pub second_run: String,
    /// Text of the join token that was created, if there is one. The swarm stores only its digest.
    pub join_token: String,
    /// The recovery key that was made for a new backup target. No other reply has it.
    pub recovery_key: Option<Credential>,
    /// Identifies the snapshots that a restore has chosen.
    pub plan: String,
    /// The revisions that a deploy, a rollback or a new version of a secret has left wanted, one for each stack.
    pub revisions: Vec<WantedRevision>,
    /// Name of the version of a secret or config that is now in use, such as `shop_db.v3`.
    pub version: String,
    /// Names of the services that get that version. Empty if the content is the same as before.
    pub services: Vec<String>,
    /// The effects of a deploy or a rollback on data.
    pub data: skep_model::deploys::stack::plan::DataPlan,
    /// The names of `--give-up` that a deploy or a rollback has used for old keys.
    pub given_up: Vec<String>,
    pub warnings: Vec<String>,
    /// The batch only prepares the intent, which must be admitted again once the batch has taken effect.
    pub is_partial: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedRevision {
    pub stack: String,
    pub number: u64,
    /// False if nothing has changed, and the revision was wanted before.
    pub is_new: bool,
}

impl Admitted {
    /// Returns the specs that the batch stores, as services or in revisions.
    pub(crate) fn written_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        let of_services = self.batch.changes.iter().filter_map(|change| match change {
            Change::CreateService(service) => Some(&service.spec),
            Change::SetServiceSpec { spec, .. } => Some(&**spec),
            _ => None,
        });
        of_services
            .chain(self.revisions().flat_map(|revision| revision.content.services.values().map(|entry| &entry.spec)))
    }

    /// Returns the revisions that the batch creates.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = &Revision> {
        self.batch.changes.iter().filter_map(|change| match change {
            Change::Put(resource) if resource.meta.version == 0 => {
                Revision::from_body(&resource.body).map(|(revision, ())| revision)
            }
            _ => None,
        })
    }

    pub(crate) fn with_data(mut self, data: skep_model::deploys::stack::plan::DataPlan) -> Self {
        self.reply.data = data;
        self
    }

    pub(crate) fn creating(mut self, id: &impl ToString) -> Self {
        self.reply.id = id.to_string();
        self
    }

    pub(crate) fn warning(mut self, warnings: impl IntoIterator<Item = String>) -> Self {
        self.reply.warnings.extend(warnings);
        self
    }
}
