//! The rules for deploys from git: who may read which repository, and with whose permissions skep automatically deploys
//! the new commits of a branch.

use std::net::IpAddr;

use skep_model::Timestamp;
use skep_model::admin::access::{Account, Role, Token};
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::git::{
    CommitFiles, GitDeployRequest, GitIdentity, GitSource, GitStatus, INTERVALS, Transport,
};
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_store::{Change, Format, LookupError, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// Limit of a request's credentials, variables, profiles and registry logins together, in bytes.
const MAX_STACK_REQUEST_BYTES: usize = 128 << 10;

pub fn may_deploy(role: &Role, stack: &str) -> bool {
    match role {
        Role::Admin => true,
        Role::Operator(stacks) => stacks.contains(stack),
        Role::ReadOnly => false,
    }
}

/// Returns the present role of an identity. The error says why it has none.
pub fn role_of(view: &View, identity: &GitIdentity, now: Timestamp) -> std::result::Result<Role, String> {
    let (noun, role) = match identity {
        GitIdentity::Owner => return Ok(Role::Admin),
        GitIdentity::Account { name, created_at } => {
            let account = view.get::<Account>(name).map(|stored| stored.spec);
            ("account", account.filter(|account| account.created_at == *created_at).map(|account| account.role.clone()))
        }
        GitIdentity::Token { name, created_at } => {
            let is_valid =
                |token: &&Token| token.created_at == *created_at && token.expires_at.is_none_or(|end| now < end);
            let token = view.get::<Token>(name).map(|stored| stored.spec).filter(is_valid);
            ("token", token.and_then(|token| crate::token::role(view, token)))
        }
    };
    let name = identity.name();
    role.ok_or_else(|| format!("the {noun} {name}, which set it up, is no longer valid: set it up again"))
}

/// Checks a deploy from git before the repository is read.
pub fn check_git_request(role: &Role, stack: &str, requested: &GitDeployRequest) -> Result<()> {
    if !may_deploy(role, stack) {
        return Err(Denied::Forbidden(format!("the role {role} does not include the stack {stack:?}")));
    }
    let (transport, _) = requested.address.server().map_err(|invalid| Denied::BadRequest(invalid.0))?;
    if transport == Transport::Local && *role != Role::Admin {
        return Err(Denied::Forbidden("a repository on the manager's disk needs the role admin".into()));
    }
    if matches!(transport, Transport::Local | Transport::Git) && !requested.credentials.0.is_empty() {
        return Err(Denied::BadRequest("credentials need a git URL with https:// or ssh://".into()));
    }
    let secrets = requested.options.registry_logins.values().chain([&requested.credentials, &requested.env_file]);
    let sizes = secrets.map(|secret| secret.0.len()).chain(requested.profiles.iter().map(String::len));
    if sizes.sum::<usize>() > MAX_STACK_REQUEST_BYTES {
        let limit = MAX_STACK_REQUEST_BYTES >> 10;
        return Err(Denied::BadRequest(format!(
            "the credentials and variables of a deploy from git exceed {limit} KiB"
        )));
    }
    Ok(())
}

/// Checks the time between two looks at a branch.
pub fn check_interval(interval: std::time::Duration) -> Result<()> {
    match INTERVALS.contains(&interval) {
        true => Ok(()),
        false => Err(Denied::BadRequest("invalid interval: use 1s to 24h".into())),
    }
}

/// Checks that the results of CI can be read for a repository. A forge's API takes no SSH key.
pub fn check_wait_for_ci(requested: &GitDeployRequest) -> Result<()> {
    match requested.address.server() {
        Ok((Transport::Https | Transport::Http, _)) => Ok(()),
        _ => Err(Denied::BadRequest(
            "waiting for CI needs the repository's https:// URL, because skep asks the forge's API there".into(),
        )),
    }
}

/// Whether the role may make a manager connect to a git server at this address. git runs in the host's own network,
/// where loopback and link-local addresses lead to services that trust the host.
pub fn may_connect(role: &Role, address: IpAddr) -> bool {
    let is_near = match address.to_canonical() {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local() || address.octets()[0] == 0,
        IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local() || address.is_unspecified(),
    };
    *role == Role::Admin || !is_near
}

/// `commit` has just been deployed.
pub(crate) fn follow(
    request: &Request<'_>,
    stack: &str,
    source: &GitSource,
    commit: &str,
    files: Option<CommitFiles>,
) -> Result<Admitted> {
    let view = request.view;
    check_git_request(&request.caller.role, stack, &source.requested)?;
    check_interval(source.interval)?;
    if source.waits_for_ci {
        check_wait_for_ci(&source.requested)?;
    }
    check_is_no_preview(view, stack)?;
    let role = role_of(view, &source.identity, request.facts.now).map(|role| view.role_with_previews(&role));
    if role != Ok(view.role_with_previews(&request.caller.role)) {
        return Err(Denied::Forbidden("a stack can follow a branch only in the caller's own role".into()));
    }
    if view.get::<Stack>(stack).is_none_or(|stored| stored.spec.is_removed) {
        return Err(LookupError::NotFound { kind: "stack", reference: stack.to_owned() }.into());
    }
    let files = files.filter(|_| view.format() >= Format::FOURTH);
    // The forge would show a forgotten status as pending for ever.
    let earlier =
        view.get::<GitSource>(stack).filter(|old| old.spec.requested.address.url == source.requested.address.url);
    let mut sent = earlier.map(|old| old.status.sent.clone()).unwrap_or_default();
    sent.retain(|status| status.state.is_open());
    let status = GitStatus { commit: commit.to_owned(), files, sent, ..GitStatus::default() };
    let owner = Owner::Resource(ResourceKey::of::<Stack>(stack));
    let resource = Resource::with_status(stack, source.clone(), status).owned_by(Some(owner));
    Ok(request.admit_as("stack.follow", stack, vec![view.put(resource)]))
}

pub(crate) fn unfollow(request: &Request<'_>, stack: &str) -> Result<Admitted> {
    if !may_deploy(&request.caller.role, stack) {
        return Err(Denied::Forbidden(format!("your role does not include the stack {stack:?}")));
    }
    check_is_no_preview(request.view, stack)?;
    let removals = end_following(request.view, stack);
    if removals.is_empty() {
        return Err(Denied::BadRequest(format!("the stack {stack} follows no branch")));
    }
    Ok(request.admit_as("stack.unfollow", stack, removals))
}

/// The stack's previews have copies of its credentials, so they stop following, too.
fn end_following(view: &View, stack: &str) -> Vec<Change> {
    let names = view.previews_of(stack).map(|preview| preview.name).chain([stack]);
    names.filter_map(|name| view.delete::<GitSource>(name)).collect()
}

fn check_is_no_preview(view: &View, stack: &str) -> Result<()> {
    match view.as_preview(stack) {
        Some(_) => Err(Denied::BadRequest("previews follow the branches of `skep preview enable --branches`".into())),
        None => Ok(()),
    }
}

/// Returns the role of whoever can push to a followed branch: the operator of that one stack. `role` is that of the
/// identity which has set the watch up. It only decides which repository may be read.
pub fn role_of_push(view: &View, stack: &str, role: &Role) -> Role {
    if view.role_has_stack(role, stack) { Role::Operator([stack.to_owned()].into()) } else { role.clone() }
}

/// Returns the roles in which a commit is built and deployed. Whoever can push a preview's branch gets no admin's
/// rights. Its deploy may use the images of production, and has a boundary of its own for all else.
pub fn roles_of_commit(view: &View, stack: &str, role: &Role) -> [Role; 2] {
    let Some(preview) = view.as_preview(stack).filter(|_| view.role_has_stack(role, stack)) else {
        return [role.clone(), role.clone()];
    };
    [vec![stack], vec![stack, preview.production]]
        .map(|stacks| Role::Operator(stacks.into_iter().map(str::to_owned).collect()))
}

#[cfg(test)]
mod tests {
    use skep_model::deploys::stack::git::GitAddress;
    use skep_store::{Batch, Store};

    use super::*;

    #[test]
    fn an_operator_reads_no_repository_of_the_manager_itself() {
        let operator: Role = "operator:shop".parse().unwrap();
        let requested =
            |url| GitDeployRequest { address: GitAddress::parse(url).unwrap(), ..GitDeployRequest::default() };
        assert!(check_git_request(&operator, "shop", &requested("https://example.com/a")).is_ok());
        assert!(check_git_request(&operator, "blog", &requested("https://example.com/a")).is_err());
        assert!(check_git_request(&operator, "shop", &requested("file:///srv/a")).is_err());
        assert!(check_git_request(&Role::Admin, "shop", &requested("/srv/a")).is_ok());
        for near in ["127.0.0.2", "::1", "::ffff:127.0.0.1", "0.0.0.0", "169.254.1.1", "fe80::1"] {
            let near = near.parse().unwrap();
            assert!(!may_connect(&operator, near) && may_connect(&Role::Admin, near), "{near}");
        }
        assert!(may_connect(&operator, "192.0.2.1".parse().unwrap()));
    }

    #[test]
    fn an_identity_ends_with_its_token_and_does_not_pass_to_a_namesake() {
        let second = Timestamp::from_secs;
        let token = Token::new(Role::Admin, String::new(), second(5), Some(second(9)));
        let mut store = Store::new();
        let put = store.read().put(Resource::new("ci", token));
        store.apply(1, 1, &Batch::new(Timestamp::ZERO, vec![Change::Migrate, put])).unwrap();
        let role = |name: &str, created_at, now| {
            role_of(
                store.read(),
                &GitIdentity::Token { name: name.into(), created_at: second(created_at) },
                second(now),
            )
            .ok()
        };
        assert_eq!(
            [role("ci", 5, 8), role("ci", 5, 9), role("ci", 4, 8), role("x", 5, 8)],
            [Some(Role::Admin), None, None, None]
        );
    }
}
