//! The tokens of Kubernetes service accounts. They are signed, so the swarm does not store them.
//!
//! A pod's token is `skep-pod.SIGNATURE.TASK`, and is valid until the pod's task ends. A token from
//! `kubectl create token` is `skep-account.SIGNATURE.EXPIRY.UID.NAMESPACE.NAME`, and is valid until it expires or the
//! account is deleted. A Secret's token is `skep-secret.SIGNATURE.UID/NAMESPACE/SECRET/ACCOUNT`, and is valid until the
//! Secret is deleted. The part after the signature is called the token's claims.
//!
//! A bound token is `skep-bound.SIGNATURE.BINDING,CLAIMS`. It is like a token from `kubectl create token`, but also
//! becomes invalid when the task, node or object in `BINDING` is gone.
//!
//! A token for named audiences is `skep-for.SIGNATURE.AUDIENCES.PREFIX.CLAIMS`. It is made from one of the tokens
//! above, and has that token's claims but not that token's signature. So the receiver cannot rebuild the original token
//! and use it with the API.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use skep_model::kubernetes::rbac::AccountKey;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::ONLY;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, TaskId, Timestamp};
use skep_store::View;

use super::user::User;

const OF_POD: &str = "skep-pod";
const OF_ACCOUNT: &str = "skep-account";
const OF_SECRET: &str = "skep-secret";
const BOUND: &str = "skep-bound";
const FOR_AUDIENCES: &str = "skep-for";

/// The names of the API as an audience. A token that names none is for these.
pub const API_AUDIENCES: [&str; 2] = ["https://kubernetes.default.svc.cluster.local", "https://kubernetes.default.svc"];

fn signer(view: &View, prefix: &str, claims: &str) -> Option<Hmac<Sha256>> {
    let AccountKey(key) = view.get::<AccountKey>(ONLY)?.spec;
    Some(Hmac::<Sha256>::new_from_slice(&key.0).ok()?.chain_update(format!("{prefix}.{claims}")))
}

fn sign(view: &View, prefix: &str, claims: &str) -> Option<String> {
    let signature = hex::encode(signer(view, prefix, claims)?.finalize().into_bytes());
    Some(format!("{prefix}.{signature}.{claims}"))
}

/// Returns `None` if there is no such account. The account `default` lives as long as its namespace.
fn uid_of<'a>(view: &'a View, namespace: &str, name: &str) -> Option<&'a str> {
    if name == "default" {
        let stored = view.document(&ObjectName::new("namespaces", "", namespace));
        return Some(stored.map_or("", |stored| &stored.spec.uid));
    }
    Some(&view.document(&ObjectName::new("serviceaccounts", namespace, name))?.spec.uid)
}

/// Returns `None` if the API was never switched on.
pub fn pod_token(view: &View, task: &Task) -> Option<String> {
    sign(view, OF_POD, task.id.as_str())
}

/// Returns `None` if there is no such account.
pub fn requested_token(view: &View, namespace: &str, name: &str, expires_at: Timestamp) -> Option<String> {
    let uid = uid_of(view, namespace, name)?;
    sign(view, OF_ACCOUNT, &format!("{}.{uid}.{namespace}.{name}", expires_at.0))
}

/// An object with which a requested token ends.
pub enum Binding {
    Task(TaskId),
    Node(NodeId),
    Document { name: ObjectName, uid: String },
}

/// Turns the result of [`requested_token`] into one that ends with an object.
pub fn bound_token(view: &View, requested: &str, binding: &Binding) -> Option<String> {
    let (_, claims) = verify(view, requested)?;
    let binding = match binding {
        Binding::Task(id) => format!("task:{id}"),
        Binding::Node(id) => format!("node:{id}"),
        Binding::Document { name, uid } => format!("{uid}:{name}"),
    };
    sign(view, BOUND, &format!("{binding},{claims}"))
}

fn is_binding_present(view: &View, binding: &str) -> bool {
    match binding.split_once(':').unwrap_or_default() {
        ("task", id) => view.find_task(id).is_ok_and(|task| task.desired_state < TaskState::Remove),
        ("node", id) => view.nodes().any(|node| node.id.as_str() == id),
        (uid, name) => {
            view.get::<Document>(name).is_some_and(|stored| stored.spec.uid == uid && !stored.spec.is_terminating)
        }
    }
}

/// The token for the Secret with this name and uid.
pub fn secret_token(view: &View, secret: &ObjectName, uid: &str, account: &str) -> Option<String> {
    sign(view, OF_SECRET, &format!("{uid}/{}/{}/{account}", secret.namespace, secret.name))
}

/// Turns a token of an account into one that is valid only for these audiences.
pub fn for_audiences(view: &View, token: &str, audiences: &[String]) -> Option<String> {
    let (prefix, claims) = verify(view, token)?;
    let audiences = Vec::from_iter(audiences.iter().map(hex::encode)).join("-");
    sign(view, FOR_AUDIENCES, &format!("{audiences}.{prefix}.{claims}"))
}

/// Returns the prefix and the claims of a token that the swarm has signed.
fn verify<'a>(view: &View, token: &'a str) -> Option<(&'a str, &'a str)> {
    let (prefix, rest) = token.split_once('.')?;
    let (signature, claims) = rest.split_once('.')?;
    signer(view, prefix, claims)?.verify_slice(&hex::decode(signature).ok()?).ok()?;
    Some((prefix, claims))
}

/// Finds the holder of any valid token, and the audiences that it is for.
pub fn user_and_audiences(view: &View, token: &str, now: Timestamp) -> Option<(User, Vec<String>)> {
    match verify(view, token) {
        Some((FOR_AUDIENCES, claims)) => account_and_audiences(view, claims, now),
        _ => Some((user_of_token(view, token, now)?.0, API_AUDIENCES.map(str::to_owned).into())),
    }
}

fn account_and_audiences(view: &View, claims: &str, now: Timestamp) -> Option<(User, Vec<String>)> {
    let [audiences, prefix, claims] = Vec::from_iter(claims.splitn(3, '.'))[..] else { return None };
    let audiences = audiences.split('-').filter_map(|name| String::from_utf8(hex::decode(name).ok()?).ok());
    Some((account_of_claims(view, prefix, claims, now)?, audiences.collect()))
}

/// Finds the holder of any token that this API accepts, with the end of a person's token.
pub fn user_of_token(view: &View, text: &str, now: Timestamp) -> Option<(User, Option<Timestamp>)> {
    match crate::token::find(view, text, now) {
        Some((name, token)) => Some((User::Person { name: name.to_owned(), role: token.role }, token.expires_at)),
        None => Some((account_of_token(view, text, now)?, None)),
    }
}

/// Returns `None` unless the token is valid for the API now.
pub fn account_of_token(view: &View, token: &str, now: Timestamp) -> Option<User> {
    let (prefix, claims) = verify(view, token)?;
    if prefix != FOR_AUDIENCES {
        return account_of_claims(view, prefix, claims, now);
    }
    let (account, audiences) = account_and_audiences(view, claims, now)?;
    audiences.iter().any(|name| API_AUDIENCES.contains(&name.as_str())).then_some(account)
}

fn account_of_claims(view: &View, prefix: &str, claims: &str, now: Timestamp) -> Option<User> {
    let account =
        |namespace: &str, name: &str| User::Account { namespace: namespace.to_owned(), name: name.to_owned() };
    if prefix == OF_POD {
        let task = view.task(&claims.parse().ok()?).filter(|task| !task.status.state.is_terminal())?;
        let identity = task.spec.pod.as_ref()?.identity.as_ref()?;
        return uid_of(view, &identity.namespace, &identity.account)
            .map(|_| account(&identity.namespace, &identity.account));
    }
    if prefix == BOUND {
        let (_, claims) = claims.split_once(',').filter(|(binding, _)| is_binding_present(view, binding))?;
        return account_of_claims(view, OF_ACCOUNT, claims, now);
    }
    if prefix == OF_SECRET {
        let [uid, namespace, secret, name] = Vec::from_iter(claims.splitn(4, '/'))[..] else { return None };
        view.document(&ObjectName::new("secrets", namespace, secret))
            .filter(|stored| stored.spec.uid == uid && !stored.spec.is_terminating)?;
        return uid_of(view, namespace, name).map(|_| account(namespace, name));
    }
    let [expiry, uid, namespace, name] = Vec::from_iter(claims.splitn(4, '.'))[..] else { return None };
    let is_valid = now < Timestamp(expiry.parse().ok()?) && uid_of(view, namespace, name) == Some(uid);
    is_valid.then(|| account(namespace, name))
}
