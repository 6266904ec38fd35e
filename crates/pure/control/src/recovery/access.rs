//! Who gets into a restored swarm. A backup must not undo what was revoked after it.

use skep_model::admin::access::{Account, OpenSession, SessionKey, Token};
use skep_model::nodes::cluster::ClusterSpec;
use skep_model::resource::{ONLY, Resource};
use skep_store::{Change, View};

use super::Restorer;
use crate::ctx::IdSource;

/// Returns the changes that keep revoked sessions, tokens, accounts and authorities out of the restored state.
pub(super) fn changes(old: &View, restorer: &Restorer, ids: &mut dyn IdSource) -> Vec<Change> {
    let revoked = Revoked::since(old, restorer);
    let tokens = revoked.tokens.iter().filter_map(|name| old.delete::<Token>(name));
    let accounts = revoked.accounts.iter().filter_map(|name| old.delete::<Account>(name));
    tokens.chain(accounts).chain(end_sessions(old, ids)).chain(keep_authority(old, restorer)).collect()
}

/// Names who gets in and who stays out. The backup may be all that is known, so the user is shown everybody.
pub(super) fn plan(old: &View, restorer: &Restorer) -> Vec<String> {
    const OLD_AUTHORITY: &str = "The root certificate and the join tokens are the backup's. If they were rotated since, \
        run `docker swarm ca --rotate` again, and let the hosts that are left join again.";
    let revoked = Revoked::since(old, restorer);
    let tokens = old.all::<Token>().filter(|token| token.spec.expires_at.is_none_or(|end| restorer.now < end));
    let tokens = Vec::from_iter(tokens.map(|token| (token.name, token.spec.role.to_string())));
    let accounts = Vec::from_iter(old.all::<Account>().map(|account| (account.name, account.spec.role.to_string())));
    let mut plan = Vec::new();
    for (kind, holders, revoked) in [("token", tokens, revoked.tokens), ("account", accounts, revoked.accounts)] {
        let valid = holders.iter().filter(|(name, _)| !revoked.contains(name));
        let valid = Vec::from_iter(valid.map(|(name, role)| format!("{name} ({role})"))).join(", ");
        if !valid.is_empty() {
            plan.push(format!("These {kind}s work, as at the time of the backup: {valid}. `skep {kind} rm` ends one."));
        }
        if !revoked.is_empty() {
            plan.push(format!(
                "These {kind}s were removed or changed after the backup, and do not come back: {}. \
                 `skep {kind} create` makes a new one.",
                revoked.join(", ")
            ));
        }
    }
    plan.extend(present_state(old, restorer).is_none().then(|| OLD_AUTHORITY.to_owned()));
    plan
}

/// The names of the backup's tokens and accounts that a later state lacks, or has with another secret or role. The
/// later ones are not taken in their place, because an intruder may have set them.
#[derive(Default)]
struct Revoked<'a> {
    tokens: Vec<&'a str>,
    accounts: Vec<&'a str>,
}

impl<'a> Revoked<'a> {
    fn since(old: &'a View, restorer: &Restorer) -> Self {
        let later = match &restorer.source {
            Some(source) => source.newest.as_ref(),
            // A rehearsal is itself an old state.
            None => present_state(old, restorer).filter(|present| !present.is_rehearsal()),
        };
        let Some(later) = later else { return Self::default() };
        let tokens = old.all::<Token>().filter(|then| {
            let now = later.get::<Token>(then.name);
            now.is_none_or(|now| now.spec.digest != then.spec.digest || now.spec.role != then.spec.role)
        });
        let sign_in = |account: &Account| {
            let second_factor = account.second_factor.as_ref().map(|factor| factor.key.clone());
            (account.password_hash.clone(), second_factor, account.role.clone())
        };
        let accounts = old
            .all::<Account>()
            .filter(|then| later.get::<Account>(then.name).is_none_or(|now| sign_in(now.spec) != sign_in(then.spec)));
        Self { tokens: tokens.map(|token| token.name).collect(), accounts: accounts.map(|it| it.name).collect() }
    }
}

/// Ends all sessions, because the backup does not know which of them were revoked after it.
fn end_sessions(old: &View, ids: &mut dyn IdSource) -> Vec<Change> {
    let new_key = old.get::<SessionKey>(ONLY).map(|_| {
        let key = SessionKey(format!("{:032x}{:032x}", ids.next_id(), ids.next_id()));
        old.put(Resource::new(ONLY, key))
    });
    old.all::<OpenSession>().filter_map(|session| old.delete::<OpenSession>(session.name)).chain(new_key).collect()
}

/// Returns the state of the backup's swarm as it is today, if the restoring host manages it.
fn present_state<'a>(old: &View, restorer: &'a Restorer) -> Option<&'a View> {
    let id_of = |view: &View| view.cluster().map(|cluster| cluster.id.clone());
    restorer.replaced.as_ref().filter(|present| id_of(present) == id_of(old))
}

/// A swarm keeps its root certificate and join tokens. Its workers trust no earlier root, and a colleague who has left
/// may know it.
fn keep_authority(old: &View, restorer: &Restorer) -> Vec<Change> {
    let present = present_state(old, restorer).and_then(View::cluster);
    let Some((saved, present)) = old.cluster().zip(present) else { return Vec::new() };
    let ClusterSpec { force_rotate, external_cas, .. } = present.spec.clone();
    vec![
        Change::SetClusterSpec(Box::new(ClusterSpec { force_rotate, external_cas, ..saved.spec.clone() })),
        Change::SetRootCa { root_ca: present.root_ca.clone(), at: present.root_rotated_at },
        Change::SetJoinTokens(present.join_tokens.clone()),
    ]
}
