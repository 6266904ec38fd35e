//! Warns when an API token is about to expire, or has recently expired. The warning is stored as a *signal*, like an
//! abnormal measurement.

use std::time::Duration;

use skep_model::admin::access::Token;

use super::Round;
use super::table::TOKEN_ENDING;

const LONGEST_NOTICE: Duration = Duration::from_hours(14 * 24);
/// A token with a shorter life is meant to expire. It is also the time for which an expired one is reported.
const WEEK: Duration = Duration::from_hours(7 * 24);

pub(super) fn judge(round: &mut Round<'_>) {
    let (view, now) = (round.view, round.now);
    for token in view.all::<Token>().filter(|token| token.spec.used_at.is_some()) {
        let Some(end) = token.spec.expires_at else { continue };
        let (name, life) = (token.name, end.since(token.spec.created_at));
        if life > WEEK && end.since(now) <= LONGEST_NOTICE.min(life / 4) && now.since(end) < WEEK {
            let says = format!(
                "The token {name} {} at {}.",
                if now < end { "expires" } else { "expired" },
                end.whole_seconds()
            );
            let advice = format!("Give its user a new one from `skep token create`, then run `skep token rm {name}`.");
            round.raise(TOKEN_ENDING, name, &says, &advice);
        }
    }
}
