//! Takes back good news while the swarm has no leader. Nobody checks sites or records the end of tasks then.

use skep_model::explain::{Explanation, Finding, Topic};
use skep_model::overview::{Health, Overview, Tone};

const REASON: &str = "The swarm has no leader, so nothing is checked, and this is the last known state.";

pub fn doubt_state(health: &mut Health) {
    if health.tone < Tone::Warning {
        *health = crate::health::health("unknown", Tone::Warning, REASON);
    }
}

pub fn doubt_overview(overview: &mut Overview) {
    let services = overview.services.values_mut().flatten().map(|row| &mut row.health);
    services.chain(overview.stacks.values_mut().flatten().map(|row| &mut row.health)).for_each(doubt_state);
}

pub fn doubt_explanation(explanation: &mut Explanation) {
    let advice = "More than half of the managers must be online: `docker node ls` shows which are missing.".to_owned();
    explanation.findings.insert(0, Finding { about: Topic::Node, says: REASON.to_owned(), advice });
    explanation.as_asked = false;
}
