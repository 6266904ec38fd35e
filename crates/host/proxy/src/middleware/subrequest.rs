//! Middlewares that ask another service: `forwardauth` and `errors`.

use std::ops::ControlFlow::{self, Break, Continue};

use futures_util::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST, LOCATION, SET_COOKIE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode, Uri};
use skep_routes::config::Traffic;
use skep_routes::header;
use skep_routes::middleware::ForwardAuth;
use skep_routes::rule::Subject;

use crate::body::{self, Request, Response};
use crate::exchange::Exchange;
use crate::forward;

/// Returns a GET request without a body that has the headers of the client's request.
fn get_with_headers_of(head: &Parts) -> Request {
    let mut request = Request::default();
    request.headers_mut().clone_from(&head.headers);
    crate::head::remove_hop_by_hop(request.headers_mut());
    request.headers_mut().remove(CONTENT_LENGTH);
    request
}

/// Returns the request that asks the authentication server about a client's request.
fn question(exchange: &Exchange<'_>, options: &ForwardAuth, head: &Parts) -> Option<Request> {
    let mut request = get_with_headers_of(head);
    *request.uri_mut() = options.target(&exchange.client.variables(&head.uri, &head.headers))?;
    if options.keeps_method {
        *request.method_mut() = head.method.clone();
    }
    let headers = request.headers_mut();
    if !options.request_headers.is_empty() {
        header::remove_if(headers, |name| {
            !name.starts_with("x-forwarded-") && options.request_headers.iter().all(|kept| kept != name)
        });
    }
    let host = header::text(&head.headers, HOST);
    let (scheme, port) = if exchange.client.tls.is_some() { ("https", "443") } else { ("http", "80") };
    let facts = [
        ("x-forwarded-method", head.method.as_str()),
        ("x-forwarded-proto", scheme),
        ("x-forwarded-host", host),
        ("x-forwarded-port", skep_routes::path::split_host(host).1.unwrap_or(port)),
        ("x-forwarded-uri", &head.uri.to_string()),
    ];
    for (name, value) in facts {
        if !(options.trusts_forwarded && headers.contains_key(name)) {
            header::set(headers, HeaderName::from_static(name), value);
        }
    }
    if options.is_like_nginx {
        header::set(headers, HeaderName::from_static("x-original-url"), &format!("{scheme}://{host}{}", head.uri));
        header::set(headers, HeaderName::from_static("x-original-method"), head.method.as_str());
        header::set(headers, HeaderName::from_static("x-auth-request-redirect"), &head.uri.to_string());
    }
    if !options.trusts_forwarded {
        headers.remove(header::FORWARDED_FOR);
    }
    if !options.is_on_own_host() {
        exchange.client.append_address(headers);
        header::set(headers, HOST, options.url.authority().map_or("", |host| host.as_str()));
    } else if options.url.scheme_str() == Some("https") {
        header::set(headers, HeaderName::from_static("x-forwarded-proto"), "https");
    }
    Some(request)
}

/// Returns the authentication server's response, if it gives one. The future is boxed because it runs middlewares.
fn ask<'a>(exchange: &'a Exchange<'_>, options: &'a ForwardAuth, head: &Parts) -> BoxFuture<'a, Option<Response>> {
    let request = question(exchange, options, head);
    let mut own = Exchange::new(exchange.table, exchange.client);
    Box::pin(async move {
        let response = if options.is_on_own_host() {
            let (head, body) = request?.into_parts();
            let (router, service) = authenticator(&own, &head)?;
            super::run(&mut own, router, service, head, body).await
        } else {
            forward::send(&mut own, options.service, request?).await
        };
        (!own.is_unanswered).then_some(response)
    })
}

/// Returns the router and the service that take a question to the request's own host.
fn authenticator(Exchange { table, client, .. }: &Exchange<'_>, question: &Parts) -> Option<(usize, usize)> {
    let host = crate::head::host(question).to_ascii_lowercase();
    let path = skep_routes::path::decode(question.uri.path());
    let subject = Subject { path: &path, request: Some(question), ..Subject::new(&host, client.address.ip()) };
    let traffic = if client.tls.is_some() { Traffic::Https } else { Traffic::Http };
    let router = table.plan.config.authenticator(&client.entry_point, traffic, &subject)?;
    Some((router, table.plan.config.routers[router].service?))
}

/// Asks the authentication server. Returns `Continue` with the cookies to set for the client, or `Break` with the
/// server's refusal.
pub(super) async fn authorize(
    exchange: &mut Exchange<'_>,
    options: &ForwardAuth,
    head: &mut Parts,
) -> ControlFlow<Response, Vec<HeaderValue>> {
    let Some(mut response) = ask(exchange, options, head).await else {
        return Break(body::answer(StatusCode::INTERNAL_SERVER_ERROR, ""));
    };
    if response.status() == StatusCode::UNAUTHORIZED
        && let Some(url) = options.sign_in_location(&exchange.client.variables(&head.uri, &head.headers))
    {
        let mut redirect = body::status(StatusCode::FOUND);
        header::set(redirect.headers_mut(), LOCATION, &url);
        return Break(redirect);
    }
    if !response.status().is_success() {
        let location = header::text(response.headers(), LOCATION);
        if !options.keeps_location
            && !options.is_on_own_host()
            && !location.is_empty()
            && let Ok(absolute) = reqwest::Url::parse(&options.url.to_string()).and_then(|base| base.join(location))
        {
            header::set(response.headers_mut(), LOCATION, absolute.as_str());
        }
        let (mut refusal, mut content) = response.into_parts();
        let limit = options.max_body_bytes;
        if limit > 0 && super::buffer::fill(&mut refusal.headers, &mut content, limit, limit).await.is_err() {
            return Break(body::status(StatusCode::UNAUTHORIZED));
        }
        return Break(Response::from_parts(refusal, content));
    }
    if let Some(name) = &options.user_header {
        header::text(response.headers(), name).clone_into(&mut exchange.user);
    }
    let is_passed = |name: &str| {
        let name = name.replace('_', "-");
        let is_listed = options.response_headers.iter().any(|listed| header::is_alias(listed.as_str(), &name));
        let is_matched = options.response_pattern.as_ref().is_some_and(|pattern| pattern.is_match(&name));
        name != "content-length" && (is_listed || (is_matched && name != "host"))
    };
    header::remove_if(&mut head.headers, is_passed);
    let passed = response.headers().iter().filter(|(name, _)| is_passed(name.as_str()));
    head.headers.extend(passed.map(|(name, value)| (name.clone(), value.clone())));
    let is_wanted = |cookie: &&HeaderValue| {
        options.is_like_nginx
            || options.cookies.iter().any(|name| cookie.as_bytes().starts_with(format!("{name}=").as_bytes()))
    };
    Continue(response.headers().get_all(SET_COOKIE).iter().filter(is_wanted).cloned().collect())
}

/// Replaces the headers and body of a response with an error page from `service`, if that answers. The status stays.
pub(super) async fn error_page(
    exchange: &Exchange<'_>,
    service: usize,
    query: &str,
    head: &Parts,
    response: &mut Response,
) {
    let status = response.status();
    let url: String = form_urlencoded::byte_serialize(head.uri.to_string().as_bytes()).collect();
    let target =
        query.replace("{status}", status.as_str()).replace("{originalStatus}", status.as_str()).replace("{url}", &url);
    let mut own = Exchange::new(exchange.table, exchange.client);
    let mut request = get_with_headers_of(head);
    *request.uri_mut() = format!("/{}", target.trim_start_matches('/')).parse().unwrap_or_else(|error| {
        tracing::debug!(query, %error, "the query of an error page is no valid path; asking for / instead");
        Uri::default()
    });
    header::remove_if(request.headers_mut(), |name| name == "range" || name.starts_with("if-"));
    let page = forward::send(&mut own, service, request).await;
    if !own.is_unanswered {
        *response = page;
        *response.status_mut() = status;
        response.extensions_mut().clear();
    }
}
