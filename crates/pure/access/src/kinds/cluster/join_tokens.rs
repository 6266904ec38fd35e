//! Creates and removes join tokens with a limited life or number of uses.

use std::time::Duration;

use skep_model::JoinTokenId;
use skep_model::nodes::cluster::LimitedToken;
use skep_model::nodes::node::Role;
use skep_store::{Change, LookupError};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::request::Request;

pub(crate) fn create(request: &Request<'_>, role: Role, life: Option<Duration>, uses: Option<u32>) -> Result<Admitted> {
    let cluster = request.view.cluster().ok_or(Denied::NoSwarm)?;
    if uses == Some(0) || life == Some(Duration::ZERO) {
        return Err(Denied::Invalid("a join token must live for some time and be good for at least one join".into()));
    }
    let Some(fresh) = &request.facts.join_token else {
        return Err(Denied::Lacks(FactRequest::MakeJoinToken { root_digest: cluster.root_ca.digest.clone() }));
    };
    let id = JoinTokenId::from_bits(request.facts.id);
    let created_at = request.facts.now;
    let token = LimitedToken {
        id: id.clone(),
        role,
        secret_digest: fresh.secret_digest.clone(),
        created_at,
        expires_at: life.map(|life| created_at.plus(life)),
        uses,
        used: 0,
    };
    let mut admitted = request.admit(vec![Change::CreateJoinToken(token)]).creating(&id);
    admitted.reply.join_token.clone_from(&fresh.text);
    Ok(admitted)
}

pub(crate) fn remove(request: &Request<'_>, reference: &str) -> Result<Admitted> {
    let matching: Vec<_> =
        request.view.join_tokens().filter(|token| token.id.as_str().starts_with(reference)).collect();
    let kind = "join token";
    let reference = reference.to_owned();
    match matching[..] {
        [token] => Ok(request.admit(vec![Change::RemoveJoinToken(token.id.clone())])),
        [] => Err(LookupError::NotFound { kind, reference }.into()),
        _ => Err(LookupError::Ambiguous { kind, reference, matches: matching.len() }.into()),
    }
}
