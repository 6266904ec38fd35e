//! Forwards a request to a service of the proxy's configuration. As in Traefik, a weighted or mirroring service passes
//! the request on to other services, until a load balancer picks a backend.

mod attempts;
mod metered;
mod other_release;

use std::sync::Arc;
use std::time::Duration;

use http::header::{COOKIE, SET_COOKIE, UPGRADE};
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skep_routes::service::{ServiceKind, Sticky};
use tokio::sync::Semaphore;

pub(crate) use self::attempts::{copy, wait_for_backend};
pub(crate) use self::metered::Metered;
use crate::body::{self, Request, Response};
use crate::exchange::Exchange;
use crate::table::Table;
use crate::upstream::backend::sticky_id;
use crate::upstream::balancer::weighted;

/// Limit of mirrored requests in flight. Further ones are dropped, so that a slow mirror does not fill the memory.
static MIRRORED: Semaphore = Semaphore::const_new(256);
const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn send(exchange: &mut Exchange<'_>, mut service: usize, mut request: Request) -> Response {
    let table = exchange.table;
    let mut cookies = Vec::new();
    let mut stick = |sticky: &Option<Sticky>, asked: Option<u64>, chosen: u64| {
        if let Some(Sticky { cookie, attributes }) = sticky
            && asked != Some(chosen)
        {
            cookies.push(format!("{cookie}={chosen:016x}{attributes}"));
        }
    };
    let upgrade = request.extensions_mut().remove::<OnUpgrade>().filter(|_| request.headers().contains_key(UPGRADE));
    let mut response = loop {
        match &table.plan.config.services[service].kind {
            ServiceKind::Noop => return body::answer(StatusCode::IM_A_TEAPOT, ""),
            ServiceKind::Weighted(shares, sticky) => {
                let asked = cookie(request.headers(), sticky.as_ref());
                let Some(chosen) = choose(table, service, shares, asked) else { return attempts::no_server() };
                service = chosen;
                if sticky.is_some() {
                    stick(sticky, asked, sticky_id(&table.plan.config.services[chosen].name));
                }
            }
            ServiceKind::Mirrored { main, mirrors, max_body_bytes } => {
                let read = Box::pin(std::mem::take(request.body_mut()).read_ahead(*max_body_bytes)).await;
                let Ok(body) = read else { return body::status(StatusCode::BAD_REQUEST) };
                *request.body_mut() = body;
                let turn = table.balancers[service].next_turn();
                for &(target, percent) in mirrors {
                    let shares = [(true, percent), (false, 100_u32.saturating_sub(percent))];
                    if weighted(turn, shares.into_iter()) == Some(true) {
                        mirror(exchange, target, &request);
                    }
                }
                service = *main;
            }
            ServiceKind::Balancer(options) => {
                let asked = cookie(request.headers(), options.sticky.as_ref());
                let balancer = &table.balancers[service];
                let preferred = asked.or_else(|| {
                    let template = options.hash_by.as_ref()?;
                    balancer.id_for(&exchange.client.variables(request.uri(), request.headers()).expand(template)?)
                });
                let mut metered = Metered::of(balancer, exchange.client.address.ip());
                metered.iter_mut().for_each(|metered| metered.look_at(&mut request));
                let response =
                    attempts::send(exchange, balancer, &mut metered, options.replaces_host, preferred, &mut request)
                        .await;
                if let Some(mut metered) = metered {
                    exchange
                        .backend
                        .iter()
                        .for_each(|backend| metered.attempted(backend, response.status().is_server_error()));
                    exchange.slots.push(Arc::new(metered.flight));
                }
                exchange.backend.iter().for_each(|backend| stick(&options.sticky, asked, backend.id));
                break response;
            }
        }
    };
    for cookie in cookies.iter().filter_map(|cookie| cookie.parse().ok()) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    match (response.status(), upgrade) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(client)) => tunnel(exchange, client, hyper::upgrade::on(&mut response)),
        (StatusCode::SWITCHING_PROTOCOLS, None) => return body::status(StatusCode::BAD_GATEWAY),
        _ => crate::head::remove_hop_by_hop(response.headers_mut()),
    }
    response
}

/// Chooses among weighted services, and leaves out those without a backend while others have one.
pub(crate) fn choose(table: &Table, service: usize, shares: &[(usize, u32)], asked: Option<u64>) -> Option<usize> {
    let services = &table.plan.config.services;
    let turn = table.balancers[service].next_turn();
    let is_up = |child: usize| {
        table.balancers[child].has_backend_up()
            || table.balancers[child].is_asleep()
            || !matches!(services[child].kind, ServiceKind::Balancer(_))
    };
    let up = shares.iter().copied().filter(|(child, weight)| *weight > 0 && is_up(*child));
    let stuck =
        asked.and_then(|id| up.clone().map(|(child, _)| child).find(|child| sticky_id(&services[*child].name) == id));
    stuck.or_else(|| weighted(turn, up)).or_else(|| weighted(turn, shares.iter().copied()))
}

/// Returns the id of the backend or service that the client's sticky cookie names.
fn cookie(headers: &HeaderMap, sticky: Option<&Sticky>) -> Option<u64> {
    let name = &sticky?.cookie;
    let mut pairs = headers.get_all(COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| {
        let value = str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('=')?;
        u64::from_str_radix(value, 16).ok()
    })
}

fn mirror(exchange: &Exchange<'_>, service: usize, request: &Request) {
    let Some((copy, slot)) = attempts::copy(request).zip(MIRRORED.try_acquire().ok()) else { return };
    let table = exchange.table.clone();
    let client = exchange.client.clone();
    tokio::spawn(tokio::time::timeout(MIRROR_TIMEOUT, async move {
        let mut response = send(&mut Exchange::new(&table, &client), service, copy).await;
        while let Some(Ok(_)) = response.frame().await {}
        drop(slot);
    }));
}

/// Copies bytes both ways after an upgrade, such as to WebSocket. The request keeps its slots in all limits meanwhile.
fn tunnel(exchange: &mut Exchange<'_>, client: OnUpgrade, backend: OnUpgrade) {
    let slots = (exchange.client.clone(), std::mem::take(&mut exchange.slots));
    tokio::spawn(async move {
        if let Ok((client, backend)) = tokio::try_join!(client, backend) {
            let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(backend)).await;
        }
        drop(slots);
    });
}
