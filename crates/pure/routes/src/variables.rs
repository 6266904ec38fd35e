//! Expands nginx's variables, such as `$request_uri`, in the annotations of an Ingress.

use std::net::{IpAddr, Ipv4Addr};

use http::header::{COOKIE, HOST};
use http::{HeaderMap, Uri};

use crate::{header, path};

/// The request from which the variables have their values.
pub struct Variables<'a> {
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
    pub is_tls: bool,
    pub client: IpAddr,
}

/// Whether the proxy has all the variables in a text.
pub fn are_known(text: &str) -> bool {
    let client = Ipv4Addr::UNSPECIFIED.into();
    Variables { uri: &Uri::default(), headers: &HeaderMap::new(), is_tls: false, client }.expand(text).is_some()
}

impl Variables<'_> {
    /// Returns `None` if the text has an unknown variable. A value is never expanded again.
    pub fn expand(&self, text: &str) -> Option<String> {
        let mut pieces = text.split('$');
        let mut expanded = pieces.next()?.to_owned();
        for piece in pieces {
            let end = piece.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(piece.len());
            let (name, rest) = match piece.strip_prefix('{') {
                Some(braced) => braced.split_once('}')?,
                None => piece.split_at(end),
            };
            expanded += &self.value(name)?;
            expanded += rest;
        }
        Some(expanded)
    }

    fn value(&self, name: &str) -> Option<String> {
        let query = self.uri.query().unwrap_or_default();
        let text: &str = match (name, name.split_once('_')) {
            ("remote_addr" | "binary_remote_addr", _) => &self.client.to_string(),
            ("request_uri", _) => &self.uri.to_string(),
            ("escaped_request_uri", _) => {
                &String::from_iter(form_urlencoded::byte_serialize(self.uri.to_string().as_bytes()))
            }
            ("scheme", _) if self.is_tls => "https",
            ("scheme", _) => "http",
            ("host", _) => path::split_host(header::text(self.headers, HOST)).0,
            ("uri", _) => self.uri.path(),
            ("args" | "query_string", _) => query,
            (_, Some(("http", name))) => header::text(self.headers, name.replace('_', "-")),
            (_, Some(("arg", name))) => value_among(query.split('&'), name),
            (_, Some(("cookie", name))) => {
                let lines = self.headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
                value_among(lines.flat_map(|line| line.split(';')), name)
            }
            _ => return None,
        };
        Some(text.to_owned())
    }
}

fn value_among<'a>(mut pairs: impl Iterator<Item = &'a str>, name: &str) -> &'a str {
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_expanded_once() {
        let request =
            http::Request::get("/$host?id=7").header(HOST, "a.test:81").header(COOKIE, "xs=1; s=2").body(()).unwrap();
        let variables =
            Variables { uri: request.uri(), headers: request.headers(), is_tls: true, client: [192, 0, 2, 1].into() };
        let expanded = variables.expand("$scheme://$http_host$request_uri ${host}x $arg_id $cookie_s $remote_addr");
        assert_eq!(expanded.unwrap(), "https://a.test:81/$host?id=7 a.testx 7 2 192.0.2.1");
        assert!(!are_known("$hostname") && !are_known("${host"));
    }
}
