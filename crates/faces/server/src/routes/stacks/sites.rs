//! API routes that list the URLs of services, check a new domain, and look up DNS names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use skep_api::stack::DomainCheck;
use skep_monitor::stacks::judge_domain;
use skep_monitor::urls::sites;

use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Need, Route, doc, get};
use crate::state::ServerState;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_DOMAIN_BYTES: usize = 253;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/sites", Need::Read, list)
            .manual(doc("Lists the URLs of services by their names.").returns::<BTreeMap<String, Vec<String>>>()),
        get("/skep/sites/dns", Need::Admin, check).manual(
            doc("Tells whether a domain leads to the swarm's nodes.")
                .query("domain", "A host name.")
                .returns::<DomainCheck>(),
        ),
        get("/skep/sites/addresses", Need::Admin, addresses).manual(
            doc("Returns the addresses that this host's daemon finds for a domain.")
                .query("domain", "A host name.")
                .returns::<Vec<String>>(),
        ),
    ]
}

async fn list(State(state): State<ServerState>) -> Result<Json<BTreeMap<String, BTreeSet<String>>>> {
    let view = state.node().view()?;
    Ok(Json(skep_os::blocking(move || sites(&view)).await))
}

async fn check(State(state): State<ServerState>, query: Params) -> Result<Json<DomainCheck>> {
    let (view, domain) = (state.node().view()?, query.text("domain"));
    let (leads_here, summary) = judge_domain(&view, domain, &look_up(domain).await?);
    Ok(Json(DomainCheck { leads_here, summary }))
}

async fn addresses(query: Params) -> Result<Json<BTreeSet<IpAddr>>> {
    Ok(Json(look_up(query.text("domain")).await?))
}

/// A name that is not found in time has no addresses.
async fn look_up(domain: &str) -> Result<BTreeSet<IpAddr>> {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    if domain.len() > MAX_DOMAIN_BYTES || !domain.split('.').all(is_label) {
        return Err(ApiError::invalid("invalid domain: write only the name, such as shop.example.com"));
    }
    let answer = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((domain, 0))).await;
    Ok(answer.into_iter().flatten().flatten().map(|address| address.ip()).collect())
}
