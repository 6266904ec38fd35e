//! Authorization for the Kubernetes API: decides what a client may do, from its role in skep and the RBAC roles that
//! are bound to it.
//!
//! This is the first of two checks. A write is then compiled to swarm services, and `admit` checks these services by
//! the rules for operators, the users who are limited to some stacks.

mod roles;
mod rules;
mod tokens;
mod user;

use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::kubernetes::rbac::{AccessRule, RoleBinding};
use skep_model::services::task::Task;
use skep_store::View;

pub use self::roles::{AGGREGATE_TO, BUILT_IN_ROLES, rules_of_role};
pub use self::rules::{Action, is_about_urls, rule_about_urls};
pub use self::tokens::{
    API_AUDIENCES, Binding, account_of_token, bound_token, for_audiences, pod_token, requested_token, secret_token,
    user_and_audiences, user_of_token,
};
pub use self::user::User;

/// Limit of the combinations of verb, group, resource and name that somebody who is no admin grants at once.
const MAX_GRANTED_ACTIONS: usize = 10_000;
/// Limit of an impersonated user's name, which the audit log repeats.
const MAX_USER_BYTES: usize = 512;

/// Returns the user's rules in a namespace, or with an empty one those for the whole cluster.
pub fn rules_of(view: &View, user: &User, namespace: &str) -> Vec<AccessRule> {
    rules_of_subject(view, &user.name(), &user.groups(), user.role_of_token(), namespace)
}

/// Returns the user that `kubectl --as` names. Only an admin may ask, so nobody gains a right by it.
pub fn impersonate(view: &View, sender: &User, name: &str, groups: &[String]) -> Result<User, String> {
    if role_in(view, sender, "") != Role::Admin {
        return Err(format!("User {:?} cannot impersonate: it needs the role admin", sender.name()));
    }
    if !(1..=MAX_USER_BYTES).contains(&name.len()) {
        return Err(format!("impersonate a user of 1 to {MAX_USER_BYTES} bytes"));
    }
    let mut groups = match name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':')) {
        Some((namespace, name)) if groups.is_empty() => {
            User::Account { namespace: namespace.to_owned(), name: name.to_owned() }.groups()
        }
        _ => groups.to_vec(),
    };
    let implied = if name == "system:anonymous" { "system:unauthenticated" } else { user::AUTHENTICATED };
    if !groups.iter().any(|group| group == implied) {
        groups.push(implied.to_owned());
    }
    let role = crate::token::role_of_name(view, name);
    Ok(User::Impersonated { name: name.to_owned(), groups, role })
}

/// The action or URL that a review of access asks about.
pub enum Question<'a> {
    Action(Action),
    Url { verb: &'a str, path: &'a str },
}

/// Decides for a user that a review names. The name of one of skep's tokens has that token's role.
pub fn is_allowed_to(view: &View, name: &str, groups: &[String], question: &Question<'_>) -> bool {
    let role = crate::token::role_of_name(view, name);
    let rules_in = |namespace: &str| rules_of_subject(view, name, groups, role.as_ref(), namespace);
    match question {
        Question::Action(action) => rules_in(&action.namespace).iter().any(|rule| action.is_allowed_by(rule)),
        Question::Url { verb, path } => rules_in("").iter().any(|rule| rules::allows_url(rule, verb, path)),
    }
}

fn rules_of_subject(
    view: &View,
    name: &str,
    groups: &[String],
    role: Option<&Role>,
    namespace: &str,
) -> Vec<AccessRule> {
    let mut found = roles::of_everybody();
    found.extend(role.into_iter().flat_map(|role| roles::of_skep_role(view, role, namespace)));
    for binding in view.all::<RoleBinding>().map(|stored| stored.spec) {
        let is_subject =
            binding.users.iter().any(|user| user == name) || binding.groups.iter().any(|group| groups.contains(group));
        if is_subject && (binding.namespace.is_empty() || binding.namespace == namespace) {
            found.extend(rules_of_role(view, &binding.role).into_iter().flatten());
        }
    }
    found
}

/// The error has the wording of Kubernetes.
pub fn authorize(view: &View, user: &User, action: &Action) -> Result<(), String> {
    if rules_of(view, user, &action.namespace).iter().any(|rule| action.is_allowed_by(rule)) {
        return Ok(());
    }
    Err(format!("User {:?} cannot {action}", user.name()))
}

/// Returns the role that says in which namespaces the user sees the values of variables, in a read that [`authorize`]
/// has allowed. A binding gives whole objects, because controllers write back what they have read.
pub fn role_for_values(view: &View, user: &User, action: &Action) -> Role {
    let bound = || rules_of_subject(view, &user.name(), &user.groups(), None, &action.namespace);
    match user.role_of_token() {
        Some(role) if *role != Role::Admin && !bound().iter().any(|rule| action.is_allowed_by(rule)) => role.clone(),
        _ => Role::Admin,
    }
}

/// Decides about a path that names no resource, such as `/metrics`.
pub fn authorize_url(view: &View, user: &User, verb: &str, path: &str) -> Result<(), String> {
    if rules_of(view, user, "").iter().any(|rule| rules::allows_url(rule, verb, path)) {
        return Ok(());
    }
    Err(format!("User {:?} cannot {verb} path {path:?}", user.name()))
}

/// The role with which admission control judges a write that [`authorize`] has allowed.
pub fn role_in(view: &View, user: &User, namespace: &str) -> Role {
    if rules_of(view, user, "").iter().any(rules::allows_everything) {
        return Role::Admin;
    }
    let stacks = (!namespace.is_empty()).then(|| namespace.to_owned());
    user.role().union(Role::Operator(stacks.into_iter().collect()))
}

/// Checks the access to a task's containers. A namespace also shows tasks that are not of the stack with its name, such
/// as those without a stack in `default`, and rights in the namespace do not reach these.
pub fn may_enter(view: &View, user: &User, namespace: &str, task: &Task) -> Result<(), String> {
    let labels = view.service(&task.service_id).map_or(&task.service_labels, |service| &service.spec.labels);
    match (role_in(view, user, namespace), labels.get(STACK_LABEL)) {
        (Role::Admin, _) => Ok(()),
        (Role::Operator(stacks), Some(stack)) if stacks.contains(stack) => Ok(()),
        _ => Err(format!("the service {} does not belong to the stack {namespace}", task.service_name)),
    }
}

/// Checks that the user grants only what they have.
pub(crate) fn may_grant(view: &View, user: &User, namespace: &str, granted: &[AccessRule]) -> Result<(), String> {
    let held = rules_of(view, user, namespace);
    let not_held = |what: String| {
        format!("user {:?} is attempting to grant RBAC permissions not currently held: {what}", user.name())
    };
    let mut actions = granted.iter().flat_map(|rule| rules::actions_of(rule, namespace));
    let is_missing = |action: &Action| !held.iter().any(|rule| action.is_allowed_by(rule));
    if let Some(action) = actions.by_ref().take(MAX_GRANTED_ACTIONS).find(is_missing) {
        return Err(not_held(action.to_string()));
    }
    // A binding in a namespace gives no URLs.
    let mut urls = granted.iter().filter(|rule| namespace.is_empty() && is_about_urls(rule)).flat_map(rules::urls_of);
    let is_missing = |(verb, path): &(&str, &str)| !held.iter().any(|rule| rules::allows_url(rule, verb, path));
    if let Some((verb, path)) = urls.by_ref().take(MAX_GRANTED_ACTIONS).find(is_missing) {
        return Err(not_held(format!("{verb} path {path:?}")));
    }
    if actions.next().is_some() || urls.next().is_some() {
        return Err(format!("only an admin may grant more than {MAX_GRANTED_ACTIONS} permissions"));
    }
    Ok(())
}
