//! Parses and matches routers' rules. The syntax of both Traefik v2 and v3 is accepted.

use std::net::IpAddr;

use http::HeaderName;
use http::request::Parts;
use ipnet::IpNet;
use skep_model::kubernetes::route_set::{HostMatch, HostRoute, PathMatch, ValueMatch};

use crate::Result;
use crate::expression::{Call, Expression};
use crate::options::network;
use crate::regexp::Regex;

pub struct Rule(Expression<Matcher>);

/// The facts about a request or a TCP connection that a rule is matched against.
pub struct Subject<'a> {
    /// Host name in lower case and without a port. For a TCP connection, the server name of its TLS handshake.
    pub host: &'a str,
    /// The request's path, as [`crate::path::decode`] returns it.
    pub path: &'a str,
    /// True to match the path as Express and ASP.NET do: in any case, and with or without a final slash.
    pub is_lenient: bool,
    pub client: IpAddr,
    pub request: Option<&'a Parts>,
    /// The service that an east-west request comes from.
    pub caller: &'a str,
    pub alpn: &'a [&'a [u8]],
}

impl<'a> Subject<'a> {
    /// A request without headers, from an address that no rule names.
    pub fn of_page(host: &'a str, path: &'a str) -> Self {
        Self { path, ..Self::new(host, std::net::Ipv4Addr::UNSPECIFIED.into()) }
    }

    pub fn new(host: &'a str, client: IpAddr) -> Self {
        Self { host, path: "", is_lenient: false, client, request: None, caller: "", alpn: &[] }
    }
}

/// The kind of router that a rule belongs to. It decides which functions the rule may call.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scope<'a> {
    Http,
    Tcp,
    EastWest { stack: &'a str },
}

enum Matcher {
    Host(Pattern),
    Path(Pattern),
    Method(String),
    Header(HeaderName, Pattern),
    Query(String, Pattern),
    Client(IpNet),
    Caller(String),
    Alpn(String),
}

enum Pattern {
    Exact(String),
    Prefix(String),
    Suffix(String),
    /// A path and all paths below it.
    Segments(String),
    /// A name such as `*.example.com`, in which `*` stands for one label.
    Wildcard(String),
    Regex(Regex),
}

impl Pattern {
    fn regex(text: &str) -> Result<Self> {
        Regex::new(text).map(Self::Regex)
    }

    fn matches_leniently(&self, path: &str) -> bool {
        let bare = path.trim_end_matches('/');
        let rest_after = |start: &str| {
            path.split_at_checked(start.len()).filter(|(own, _)| own.eq_ignore_ascii_case(start)).map(|(_, rest)| rest)
        };
        match self {
            Self::Exact(exact) => bare.eq_ignore_ascii_case(exact.trim_end_matches('/')),
            Self::Prefix(prefix) => rest_after(prefix).is_some(),
            Self::Segments(start) => rest_after(start).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            Self::Regex(_) | Self::Suffix(_) | Self::Wildcard(_) => {
                let lower = path.to_ascii_lowercase();
                [path, bare, &lower, &lower[..bare.len()]].iter().any(|spelling| self.matches(spelling))
            }
        }
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(exact) => text == exact,
            Self::Prefix(prefix) => text.starts_with(prefix),
            Self::Suffix(suffix) => text.ends_with(suffix),
            Self::Segments(path) => {
                text.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            Self::Wildcard(name) => covers(name, text),
            Self::Regex(regex) => regex.is_match(text),
        }
    }
}

/// Whether `name` equals `host`, or is a wildcard such as `*.example.com` that matches it.
pub fn covers(name: &str, host: &str) -> bool {
    name == host || host.split_once('.').is_some_and(|(_, parent)| name.strip_prefix("*.") == Some(parent))
}

impl Rule {
    pub(crate) fn parse(text: &str, scope: Scope<'_>) -> Result<Self> {
        Expression::parse(text, &|call| read(&call, scope)).map(Self)
    }

    /// Parses a rule with the functions of an HTTP router.
    pub fn for_requests(text: &str) -> Result<Self> {
        Self::parse(text, Scope::Http)
    }

    /// Builds the rule of a Kubernetes route on one of its hosts.
    pub(crate) fn of_route(route: &HostRoute, on: &HostMatch) -> Result<Self> {
        let mut matchers = match on {
            HostMatch::Any => Vec::new(),
            HostMatch::Exact(_) | HostMatch::ChildOf(_) => vec![host(&on.to_string())?],
            HostMatch::Below(domain) => vec![Matcher::Host(Pattern::Suffix(format!(".{domain}")))],
        };
        // An expression must be valid alone, or its parentheses could undo the anchors.
        let whole = |text: &str| Pattern::regex(text).and(Pattern::regex(&format!("^(?:{text})$")));
        let decoded = |path: &str| crate::path::decode(path).into_owned();
        matchers.push(Matcher::Path(match &route.path {
            PathMatch::Rest => Pattern::Prefix(String::new()),
            PathMatch::Exact(path) => Pattern::Exact(decoded(path)),
            PathMatch::Segments(path) => Pattern::Segments(decoded(path)),
            PathMatch::Start(path) => Pattern::Prefix(decoded(path)),
            PathMatch::Regex(text) => whole(text)?,
            PathMatch::StartRegex(text) => Pattern::regex(text).and(Pattern::regex(&format!("(?i)^(?:{text})")))?,
        }));
        matchers.extend(route.method.clone().map(Matcher::Method));
        let pattern = |ValueMatch { value, is_regex, .. }: &ValueMatch| {
            if *is_regex { whole(value) } else { Ok(Pattern::Exact(value.clone())) }
        };
        for header in &route.headers {
            let name = header.name.parse().map_err(|_| format!("{:?} is not a header name", header.name))?;
            matchers.push(Matcher::Header(name, pattern(header)?));
        }
        for parameter in &route.query {
            matchers.push(Matcher::Query(parameter.name.clone(), pattern(parameter)?));
        }
        Ok(Self(Expression::All(matchers.into_iter().map(Expression::Call).collect())))
    }

    pub(crate) fn all(rules: impl IntoIterator<Item = Self>) -> Self {
        Self(Expression::All(rules.into_iter().map(|rule| rule.0).collect()))
    }

    pub fn matches(&self, subject: &Subject<'_>) -> bool {
        self.0.holds(&|matcher| match matcher {
            Matcher::Host(pattern) => pattern.matches(subject.host),
            Matcher::Path(pattern) if subject.is_lenient => pattern.matches_leniently(subject.path),
            Matcher::Path(pattern) => pattern.matches(subject.path),
            Matcher::Client(network) => network.contains(&subject.client),
            Matcher::Caller(name) => name.eq_ignore_ascii_case(subject.caller),
            Matcher::Alpn(protocol) => subject.alpn.contains(&protocol.as_bytes()),
            Matcher::Method(method) => subject.request.is_some_and(|request| request.method == method.as_str()),
            Matcher::Header(name, pattern) => {
                let mut values = subject.request.iter().flat_map(|request| request.headers.get_all(name));
                values.any(|value| pattern.matches(&String::from_utf8_lossy(value.as_bytes())))
            }
            Matcher::Query(name, pattern) => {
                let query = subject.request.and_then(|request| request.uri.query()).unwrap_or_default();
                form_urlencoded::parse(query.as_bytes()).any(|(key, value)| key == *name && pattern.matches(&value))
            }
        })
    }

    /// Returns the host names in the text of an HTTP router's rule, and none if it is invalid.
    pub fn hosts_in(text: &str) -> Vec<String> {
        Self::parse(text, Scope::Http).map(|rule| rule.hosts().cloned().collect()).unwrap_or_default()
    }

    /// Returns the only hosts for which the rule of an HTTP or TCP router holds, or `None` if it may hold for others.
    pub fn exact_hosts_in(text: &str) -> Option<Vec<String>> {
        let rule = Self::parse(text, Scope::Http).or_else(|_| Self::parse(text, Scope::Tcp)).ok()?;
        rule.requires_exact_host().then(|| rule.hosts().cloned().collect())
    }

    /// The names that a certificate for this rule needs.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.0.calls().into_iter().filter_map(|matcher| match matcher {
            Matcher::Host(Pattern::Exact(name) | Pattern::Wildcard(name)) => Some(name),
            _ => None,
        })
    }

    /// Returns the root and the paths with which the rule's prefixes begin, the shortest first.
    pub(crate) fn prefixes(&self) -> Vec<&str> {
        let mut paths = vec!["/"];
        for matcher in self.0.calls() {
            if let Matcher::Path(Pattern::Prefix(path) | Pattern::Segments(path)) = matcher
                && !path.is_empty()
            {
                paths.push(path);
            }
        }
        paths.sort_by_key(|path| path.len());
        paths
    }

    /// Returns each host with the shortest path at which the rule matches an ordinary request of any client.
    pub fn front_pages(&self) -> Vec<(&str, &str)> {
        let paths = self.prefixes();
        let pages = self.hosts().filter_map(|host| {
            let path = paths.iter().find(|path| self.matches(&Subject::of_page(host, path)))?;
            Some((host.as_str(), *path))
        });
        pages.collect()
    }

    /// Whether the rule matches only requests whose host equals one of [`Self::hosts`].
    pub(crate) fn requires_exact_host(&self) -> bool {
        self.0.requires(&|matcher| matches!(matcher, Matcher::Host(Pattern::Exact(_))))
    }

    /// Whether a host condition of the rule matches `host`. A rule without host conditions names no host.
    pub fn names(&self, host: &str) -> bool {
        self.0.calls().iter().any(|matcher| matches!(matcher, Matcher::Host(pattern) if pattern.matches(host)))
    }
}

fn read(call: &Call<'_>, scope: Scope<'_>) -> Result<Expression<Matcher>> {
    let name = call.name.to_lowercase();
    let is_for_tcp = name.starts_with("hostsni") || name == "alpn";
    let is_misplaced = is_for_tcp != (scope == Scope::Tcp) && name != "clientip";
    if is_misplaced || call.arguments.is_empty() || call.comparison.is_some() {
        return Err(call.unknown());
    }
    let each = |join, read: &dyn Fn(&str) -> Result<Matcher>| {
        let matchers = call.arguments.iter().map(|argument| read(argument).map(Expression::Call));
        Ok(Expression::join(matchers.collect::<Result<_>>()?, join))
    };
    let any = |read: &dyn Fn(&str) -> Result<Matcher>| each(Expression::Any, read);
    let value =
        |text: &str| if name.ends_with("regexp") { Pattern::regex(text) } else { Ok(Pattern::Exact(text.into())) };
    match (name.as_str(), &call.arguments[..], scope) {
        ("host" | "hostsni", [all], _) if all == "*" => Ok(Expression::All(Vec::new())),
        ("host" | "hostheader" | "hostsni", ..) => any(&host),
        ("hostregexp" | "hostsniregexp", ..) => any(&|text| {
            let regex = template(text, "[^.]+").map_or_else(|| text.to_owned(), |regex| format!("(?i){regex}$"));
            Pattern::regex(&regex).map(Matcher::Host)
        }),
        ("path", ..) => any(&|text| path(text, "$", Pattern::Exact)),
        ("pathprefix", ..) => any(&|text| path(text, "", Pattern::Prefix)),
        ("pathwithin", ..) => any(&|text| path(text, "(/|$)", Pattern::Segments)),
        ("pathregexp", ..) => any(&|text| value(text).map(Matcher::Path)),
        ("method", ..) => any(&|text| Ok(Matcher::Method(text.to_uppercase()))),
        ("clientip", ..) => any(&|text| network(text).map(Matcher::Client)),
        ("alpn", ..) => any(&|text| Ok(Matcher::Alpn(text.to_owned()))),
        ("header" | "headers" | "headerregexp" | "headersregexp", [header, text], _) => {
            let header = header.parse().map_err(|_| format!("{header} is not a header name"))?;
            Ok(Expression::Call(Matcher::Header(header, value(text)?)))
        }
        ("query" | "queryregexp", [key, text], _) if !key.contains('=') => {
            Ok(Expression::Call(Matcher::Query(key.clone(), value(text)?)))
        }
        ("query", ..) => each(Expression::All, &|pair| {
            let (key, text) = pair.split_once('=').unwrap_or((pair, ""));
            let pattern =
                template(text, ".*").map_or_else(|| value(text), |regex| Pattern::regex(&format!("{regex}$")));
            Ok(Matcher::Query(key.to_owned(), pattern?))
        }),
        ("caller", names, Scope::EastWest { stack }) => {
            let names = names.iter().flat_map(|name| [name.clone(), format!("{stack}_{name}")]);
            Ok(Expression::Any(names.map(Matcher::Caller).map(Expression::Call).collect()))
        }
        _ => Err(call.unknown()),
    }
}

fn host(text: &str) -> Result<Matcher> {
    let name = text.trim_end_matches('.').to_lowercase();
    let plain = name.strip_prefix("*.").unwrap_or(&name);
    if plain.is_empty() || !plain.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c)) {
        return Err(format!("`{text}` is not a host name"));
    }
    Ok(Matcher::Host(if plain == name { Pattern::Exact(name) } else { Pattern::Wildcard(name) }))
}

fn path(text: &str, end: &str, literal: fn(String) -> Pattern) -> Result<Matcher> {
    match template(text, "[^/]+") {
        _ if !text.starts_with('/') => Err(format!("the path `{text}` does not start with /")),
        Some(regex) => Pattern::regex(&format!("{regex}{end}")).map(Matcher::Path),
        None => Ok(Matcher::Path(literal(text.to_owned()))),
    }
}

/// Turns a text with Traefik v2's placeholders `{name}` and `{name:regex}` into a regular expression that is anchored
/// at its start. Returns `None` if there are none. Braces in v3's regular expressions, as in `a{2}` or `\p{L}`, are not
/// taken for placeholders.
fn template(mut text: &str, default: &str) -> Option<String> {
    let mut regex = String::new();
    while let Some((before, rest)) = text.split_once('{') {
        if !rest.starts_with(|c: char| c.is_alphabetic() || c == '_') || before.contains('\\') {
            return None;
        }
        let mut depth = 1;
        let end = rest.find(|c| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        })?;
        let inner = rest[..end].split_once(':').map_or(default, |(_, inner)| inner);
        regex += &format!("{}(?:{inner})", regex::escape(before));
        text = &rest[end + 1..];
    }
    (!regex.is_empty()).then(|| format!("^{regex}{}", regex::escape(text)))
}
