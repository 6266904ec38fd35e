//! Removes a user's account, and by default its API tokens. The reply lists the credentials that the user may have
//! copied, such as other tokens, so that an admin can change them. The reply to a lower role lists the tokens, too.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::STACK_LABEL;
use skep_model::admin::access::{Account, Role, Token};
use skep_model::containers::registry_login::RegistryLogin;
use skep_model::data::backup::{Target, TargetSlot};
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::git::{GitIdentity, GitSource};
use skep_model::deploys::stack::variables::name_at;
use skep_model::resource::{Resource, ResourceKey};
use skep_model::routing::proxy::PURPOSE_LABEL;
use skep_model::worker::mask::secret_in_variable;
use skep_store::{Refused, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// The account's tokens end, unless `heir` takes them over. The reply's warnings tell the rest.
pub(crate) fn remove(request: &Request<'_>, name: &str, heir: Option<&str>) -> Result<Admitted> {
    let view = request.view;
    let key = ResourceKey::of::<Account>(name);
    let missing = || Denied::Store(Refused::NotFound { kind: key.kind.clone(), id: key.name.clone() });
    let account = view.get::<Account>(name).ok_or_else(missing)?;
    super::lockout::check_account(request, name, None)?;
    let tokens = Vec::from_iter(view.all::<Token>().filter(|token| token.spec.account() == Some(name)));
    let mut changes = Vec::from_iter(view.delete::<Account>(name));
    for token in &tokens {
        // A token that the account's role has limited does not grow with its new owner's.
        changes.extend(match heir.zip(crate::token::role(view, token.spec)) {
            Some((heir, role)) => {
                Some(view.put(Resource::new(token.name, Token { made_by: heir.into(), role, ..token.spec.clone() })))
            }
            None => view.delete::<Token>(token.name),
        });
    }

    let made = Vec::from_iter(tokens.iter().map(|token| token.name));
    let ended = if heir.is_some() { &[][..] } else { &made };
    let mut sentences = Vec::new();
    if !made.is_empty() {
        sentences.push(match heir {
            Some(_) => format!("These tokens of {name} stay valid, also if {name} has kept them: {}.", made.join(", ")),
            None => {
                format!("These tokens of {name} have ended: {}. `skep token create` makes new ones.", made.join(", "))
            }
        });
    }
    sentences.extend(foreign_tokens(request, name, &account.spec.role, None));
    let others = view.all::<Account>().filter(|other| other.name != name);
    let others = Vec::from_iter(others.map(|other| format!("{} ({})", other.name, other.spec.role))).join(", ");
    if account.spec.role == Role::Admin && !others.is_empty() {
        sentences.push(format!(
            "{name} could have made these accounts, or set their passwords: {others}. `skep account rm` ends one."
        ));
    }
    sentences.extend(stopped_branches(view, Some(name), ended));
    let keys = keys_seen_by(view, &account.spec.role);
    if !keys.is_empty() {
        sentences.push(format!("{name} could have seen these keys. Change those that matter:"));
        sentences.extend(keys.into_iter().map(|(what, command)| format!("  {what}: {command}")));
    }
    Ok(request.admit(changes).warning(sentences))
}

/// Says what becomes of the account's tokens, and which others reach a stack that it loses.
pub(super) fn after_new_role(request: &Request<'_>, name: &str, old: &Role, new: &Role) -> Vec<String> {
    let own = request.view.all::<Token>().filter(|token| token.spec.account() == Some(name));
    let changed = own.filter_map(|token| match [old, new].map(|limit| token.spec.role.within(limit)) {
        [before, after] if before == after => None,
        [_, Some(role)] => Some(format!("The token {} of {name} now has the role {role}.", token.name)),
        [_, None] => Some(format!("The token {} of {name} no longer works.", token.name)),
    });
    changed.chain(foreign_tokens(request, name, old, Some(new))).collect()
}

/// Names the valid tokens of other owners that have something which the account loses. Its user may have a copy.
fn foreign_tokens(request: &Request<'_>, name: &str, old: &Role, new: Option<&Role>) -> Option<String> {
    let is_valid = |token: &Token| token.expires_at.is_none_or(|end| request.facts.now < end);
    let tokens = request.view.all::<Token>().filter(|token| token.spec.account() != Some(name) && is_valid(token.spec));
    let reaching = Vec::from_iter(tokens.filter_map(|token| {
        let role = crate::token::role(request.view, token.spec)?;
        let shared = role.within(old)?;
        let is_kept = new.is_some_and(|new| shared.within(new).as_ref() == Some(&shared));
        (!is_kept).then(|| format!("{} ({role})", token.name))
    }));
    (!reaching.is_empty()).then(|| {
        let names = reaching.join(", ");
        format!("These tokens still reach what {name} had: {names}. If {name} knows one, end it with `skep token rm`.")
    })
}

/// A branch is read in the role of whoever set that up. The remover's role may be higher, so it is not handed over.
pub(in crate::kinds) fn stopped_branches(view: &View, account: Option<&str>, tokens: &[&str]) -> Vec<String> {
    let has_ended = |identity: &GitIdentity| match identity {
        GitIdentity::Owner => false,
        GitIdentity::Account { name, .. } => Some(name.as_str()) == account,
        GitIdentity::Token { name, .. } => tokens.contains(&name.as_str()),
    };
    let sources =
        view.all::<GitSource>().filter(|it| has_ended(&it.spec.identity) && view.as_preview(it.name).is_none());
    let sentences = sources.map(|it| {
        format!(
            "The stack {0} no longer follows its branch: run `skep deploy -p {0} --git URL --watch` again.",
            it.name
        )
    });
    sentences.collect()
}

/// Returns what the role opens, each with the command that changes it.
fn keys_seen_by(view: &View, role: &Role) -> Vec<(String, String)> {
    let mut keys = Vec::new();
    let mut add = |what: &str, command: &str| keys.push((what.to_owned(), format!("`{command}`")));
    if *role == Role::Admin {
        add("the workers' join token", "docker swarm join-token --rotate worker");
        add("the managers' join token", "docker swarm join-token --rotate manager");
        add("the swarm's authority", "docker swarm ca --rotate");
        if view.cluster().is_some_and(|cluster| cluster.unlock_key.is_some()) {
            add("the unlock key", "docker swarm unlock-key --rotate");
        }
        if let Some(stored) = view.backup_target(TargetSlot::First) {
            add("the recovery key", "skep backup target change-key");
            if !matches!(stored.spec.target, Target::Folder(_)) {
                add("the credentials of the backup target", "skep backup target set URL");
            }
        }
        for key in view.settings().hidden_keys() {
            add(&format!("the setting {key}"), &format!("skep settings set {key}=…"));
        }
    }
    for login in view.all::<RegistryLogin>().map(|stored| stored.spec).filter(|_| *role == Role::Admin) {
        let stack = if login.stack.is_empty() { String::new() } else { format!(" --stack {}", login.stack) };
        add(&format!("the login of {}", login.registry), &format!("skep registry login{stack} {}", login.registry));
    }
    for stack in view.all::<Stack>().map(|stack| stack.name).filter(|stack| role.may_change(stack)) {
        let variables = view.stack_variables(stack).into_iter().filter(|(_, variable)| variable.is_secret);
        for (name, _) in variables.filter(|_| view.as_preview(stack).is_none()) {
            add(&format!("the variable {name} of {stack}"), &format!("skep env set -p {stack} --secret {name}"));
        }
    }
    let services = view.services().filter(|it| role.is_in_charge_of(&it.spec.labels));
    let used = services.flat_map(|service| service.spec.task.containers()).flat_map(|container| &container.secrets);
    let files = used.filter(|used| name_at(&used.file.name).is_none()).filter_map(|used| view.secret(&used.secret_id));
    // An admin can also read those that no service uses. A stack's unused secrets are old versions, or variables.
    let unused = view.secrets().filter(|secret| *role == Role::Admin && !secret.labels.contains_key(STACK_LABEL));
    let files = files.chain(unused).filter(|secret| !secret.labels.contains_key(PURPOSE_LABEL));
    for (name, stack) in BTreeMap::from_iter(files.map(|secret| (secret.plain_name(), secret.labels.get(STACK_LABEL))))
    {
        let how = match stack.filter(|stack| view.get::<Stack>(stack).is_some()) {
            Some(stack) => format!("change its file or variable, and run `skep deploy` in the folder of {stack}"),
            None => format!("`skep secret set {name} FILE`"),
        };
        keys.push((format!("the secret {name}"), how));
    }
    keys.extend(keys_in_variables(view, role));
    keys
}

fn keys_in_variables(view: &View, role: &Role) -> Vec<(String, String)> {
    let mut by_stack = BTreeMap::<&str, BTreeSet<&str>>::new();
    for service in view.services().filter(|service| role.is_in_charge_of(&service.spec.labels)) {
        let Some(stack) = service.spec.labels.get(STACK_LABEL).filter(|stack| view.as_preview(stack).is_none()) else {
            continue;
        };
        let variables = service.spec.task.containers().flat_map(|container| &container.env);
        for variable in variables.filter(|variable| secret_in_variable(variable).is_some()) {
            by_stack.entry(stack).or_default().extend(variable.split('=').next());
        }
    }
    let keys = by_stack.into_iter().map(|(stack, names)| {
        let what = format!("{} in the environment of {stack}", Vec::from_iter(names).join(", "));
        (what, "change .env or the Compose file, and run `skep deploy` in the project's folder".to_owned())
    });
    keys.collect()
}
