//! The data-loss checks, which every write passes (ADR 0057). They compare the swarm before and after the write,
//! whichever command or API made it, and ask five questions:
//!
//! | question | file |
//! |---|---|
//! | Would a second server, or another stack, write to the same data? | [`writers`], [`owners`] |
//! | Would a path in a container no longer lead to its data? | [`readers`] |
//! | Would a database's files get a server that is not made for them? | [`servers`] |
//! | Would the backup policy of a volume get weaker? | [`protection`], [`weaker_backups`] |
//! | Would an environment variable lose its value? | [`variables`] |
//!
//! A write is refused only if it makes something worse, so a user can always repair a bad state.

mod backing;
mod comparison;
mod findings;
mod new_volumes;
mod owners;
mod permit;
mod protection;
mod readers;
mod servers;
mod variables;
mod weaker_backups;
mod writers;

use std::collections::BTreeMap;

pub(in crate::kinds) use self::backing::{is_same_part, subpath};
use self::comparison::Comparison;
use self::findings::Findings;
pub(in crate::kinds) use self::protection::keep_policy_labels;
use crate::admitted::Admitted;
use crate::denied::Result;
use crate::intent::Intent;
use crate::request::Request;

/// Refuses the write, or adds its effects on data to the reply.
pub(crate) fn enforce(request: &Request<'_>, intent: &Intent, mut admitted: Admitted) -> Result<Admitted> {
    let given_up = match intent {
        Intent::Deploy(deployment) => &deployment.consent.leave_data[..],
        Intent::RollBackStack(requested) => &requested.consent.leave_data[..],
        // The swarm returns to the state before the update that has failed.
        Intent::RollBackFailedUpdate { .. } => return Ok(admitted),
        _ => &[],
    };
    let comparison = Comparison::of(request.view, &admitted);
    let mut findings = Findings::new(&comparison, given_up);
    findings.named.extend(admitted.reply.given_up.iter().cloned());
    let loses_variables = match intent {
        Intent::Deploy(deployment) if !comparison.revisions.is_empty() => {
            variables::check_unset(&deployment.requested, &mut findings)
        }
        _ => false,
    };
    let mut inherited = BTreeMap::new();
    for spec in comparison.changed() {
        writers::check(request, &comparison, spec, &mut findings);
        owners::check(&comparison, spec, &mut findings);
        readers::check(request, &comparison, spec, &mut findings)?;
        servers::check(request, &comparison, spec, &mut findings)?;
        weaker_backups::check(request, &comparison, spec)?;
        protection::check(request, &comparison, spec, &mut findings);
        inherited.extend(protection::hand_over(request, &comparison, spec, &mut findings));
        // The lost variables are the cause of the empty passwords, and one consent is enough.
        if !loses_variables {
            variables::check_passwords(&comparison, spec, &mut findings);
        }
    }
    findings.verdict()?;
    let project = if let Intent::Deploy(deployment) = intent { deployment.requested.project.as_ref() } else { None };
    for revision in &comparison.revisions {
        new_volumes::name(&comparison, revision, project, &admitted.reply.data, &mut findings);
    }
    let effects = findings.into_effects(!admitted.reply.is_partial);
    let policies = inherited.into_iter().map(|(volume, policy)| request.view.protect(&volume, policy));
    admitted.batch.changes.extend(policies.filter(|_| !admitted.reply.is_partial));
    match intent {
        Intent::Deploy(_) | Intent::RollBackStack(_) => _ = admitted.reply.data.changes.splice(0..0, effects),
        _ => admitted.reply.warnings.extend(effects),
    }
    Ok(admitted)
}
