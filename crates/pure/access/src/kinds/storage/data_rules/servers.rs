//! Detects when an update of one service would give a database's files to a server that is not made for them. A deploy
//! asks about the same steps in its plan.

use skep_model::data::volume::database::UnsupportedStep;
use skep_model::services::service::ServiceSpec;

use super::comparison::Comparison;
use super::findings::Findings;
use crate::denied::Result;
use crate::kinds::storage::database_files::ImageChange;
use crate::request::Request;

pub(super) fn check(
    request: &Request<'_>,
    swarm: &Comparison<'_>,
    spec: &ServiceSpec,
    findings: &mut Findings<'_>,
) -> Result<()> {
    let Some(old) = swarm.earlier(spec).filter(|_| swarm.revision_of(spec).is_none()) else { return Ok(()) };
    let Some(change) = ImageChange::of(request, Some(old), None, spec)? else { return Ok(()) };
    let (fact, advice) = match (change.other_major(), change.unsupported_step()) {
        (Some(versions), _) => {
            let advice = "Name that image in a Compose file: `skep deploy` moves the data to the new version";
            (change.says_other_major(versions), advice.to_owned())
        }
        // A return to the earlier C library mends indexes that were not built again.
        (None, Some(UnsupportedStep::OtherLibrary { .. })) if swarm.is_rollback_of_service => return Ok(()),
        (None, Some(step)) => change.explain(&step, None),
        (None, None) => return Ok(()),
    };
    match findings.missing_consent(spec, &change.mount.name) {
        Some(consent) => {
            let outcome = findings.outcome(spec);
            findings.refusals.push(format!("{outcome}, because {fact}.\n{advice}.\nTo try it anyway, {consent}"));
        }
        None => findings.effects.push(format!("{fact}.")),
    }
    Ok(())
}
