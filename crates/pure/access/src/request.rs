//! The context for checking one write that a user has requested. It also has the authorization and audit steps that all
//! kinds of objects share.

use skep_model::admin::access::Role;
use skep_store::{Batch, Change, ObjectKey, Refused, View};

use crate::admitted::{Admitted, Reply};
use crate::audit::AuditLine;
use crate::caller::Caller;
use crate::denied::{Denied, Result};
use crate::facts::Facts;
use crate::operator::{Operator, Verdict};

pub(crate) struct Request<'a> {
    pub(crate) view: &'a View,
    pub(crate) caller: &'a Caller,
    pub(crate) facts: &'a Facts,
}

impl<'a> Request<'a> {
    /// Returns `None` for an admin, whom nothing limits.
    pub(crate) fn operator(&self) -> Result<Option<Operator<'a>>> {
        Operator::of(self.caller, self.view)
    }

    /// Lets an admin pass, and an operator who passes `check`.
    pub(crate) fn authorize(&self, check: impl FnOnce(&Operator<'a>) -> Verdict) -> Result<()> {
        self.operator()?.map_or(Ok(()), |operator| check(&operator).map_err(Denied::Forbidden))
    }

    /// Admits changes of Docker's objects, each with a line in the audit log.
    pub(crate) fn admit(&self, changes: Vec<Change>) -> Admitted {
        let audit = changes.iter().map(|change| AuditLine::of_change(change, self.view)).collect();
        Admitted { batch: Batch::new(self.facts.now, changes), audit, reply: Reply::default() }
    }

    /// Admits changes that are one action in the audit log.
    pub(crate) fn admit_as(&self, action: &'static str, name: impl Into<String>, changes: Vec<Change>) -> Admitted {
        let audit = vec![AuditLine { action: action.to_owned(), id: String::new(), name: name.into() }];
        Admitted { batch: Batch::new(self.facts.now, changes), audit, reply: Reply::default() }
    }

    /// Admits an update of an object that the caller has read at `version`. Another version than the View's is refused
    /// here, because the decision was made on the View.
    pub(crate) fn admit_update(&self, key: ObjectKey, version: u64, changes: Vec<Change>) -> Result<Admitted> {
        if self.view.version(&key) != Ok(version) {
            return Err(Denied::Store(Refused::OutOfSequence));
        }
        let mut admitted = self.admit(changes);
        admitted.batch.guard.versions.push((key, version));
        Ok(admitted)
    }

    /// Guards an operator's batch by the objects whose labels authorized it, since an admin may be changing them.
    pub(crate) fn owning(&self, objects: impl IntoIterator<Item = ObjectKey>, mut admitted: Admitted) -> Admitted {
        if self.caller.role != Role::Admin {
            let versions = objects.into_iter().filter_map(|key| Some((key.clone(), self.view.version(&key).ok()?)));
            admitted.batch.guard.versions.extend(versions);
        }
        admitted
    }
}
