//! Middlewares: their options, and everything that they decide without I/O.

pub mod breaker;
pub mod compress;
pub mod header_changes;
pub mod headers;
pub mod limits;
pub mod rewrite;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use http::{HeaderName, StatusCode, Uri};
use ipnet::IpNet;
use skep_model::kubernetes::route_set::RouteAttempts;

use self::breaker::Breaker;
use self::compress::Compress;
use self::header_changes::HeaderChanges;
use self::headers::Headers;
use self::limits::{ClientAddress, Rate, Source};
use self::rewrite::{Redirect, Rewrite};
use crate::options::Options;
use crate::path::refused_escapes;
use crate::regexp::Regex;
use crate::service::Transport;
use crate::variables::Variables;
use crate::{Files, Result};

/// Limit of a body that is held in memory.
pub const MAX_BUFFER_BYTES: u64 = 1 << 20;

/// Marks a password that a Secret has without a hash. `SALT$SHA256` follows, in hexadecimal digits.
pub const PLAIN: &str = "{HEX}";

pub enum Middleware {
    Rewrite(Rewrite),
    Redirect(Redirect),
    Headers(Box<Headers>),
    RequestHeaders(HeaderChanges),
    ResponseHeaders(HeaderChanges),
    /// Size limit of a request's body. Only a body of unknown length is buffered.
    MaxBodyBytes(u64),
    BasicAuth(Users),
    DigestAuth(Users),
    ForwardAuth(Box<ForwardAuth>),
    AllowList {
        networks: Vec<IpNet>,
        client: ClientAddress,
        refusal: StatusCode,
    },
    DenyList(Vec<IpNet>),
    RateLimit(Rate, Source),
    InFlightLimit(u32, Source),
    Compress(Compress),
    Retry(Retry),
    Attempts(Box<RouteAttempts>),
    Delay {
        time: Duration,
        per_million: u32,
    },
    Abort {
        status: StatusCode,
        per_million: u32,
    },
    CircuitBreaker(Breaker),
    /// Size limits of bodies; 0 means none.
    Buffering {
        request_bytes: u64,
        response_bytes: u64,
        memory_bytes: u64,
    },
    Errors {
        statuses: Vec<RangeInclusive<u16>>,
        service: usize,
        query: String,
    },
    PassClientCertificate,
    /// Refuses paths that have one of these escapes, in the upper case of [`crate::path::normalize`].
    RefuseEscapes(Vec<&'static str>),
}

#[derive(Clone, Copy)]
pub struct Retry {
    pub attempts: u32,
    pub interval: Duration,
}

pub struct Users {
    /// Password hashes by user name.
    pub hashes: BTreeMap<String, String>,
    pub realm: String,
    /// The header that tells the application the user's name.
    pub header: Option<HeaderName>,
    pub removes_authorization: bool,
}

pub struct ForwardAuth {
    pub service: usize,
    pub url: Uri,
    pub trusts_forwarded: bool,
    pub keeps_method: bool,
    pub keeps_location: bool,
    /// True if the server gets `X-Original-URL` and `X-Original-Method`, and both URLs may have nginx's variables.
    pub is_like_nginx: bool,
    /// Size limit of the body of the server's refusal, which is passed to the client; 0 means no limit.
    pub max_body_bytes: u64,
    /// Header of the server's response that has the user's name, for the access log.
    pub user_header: Option<HeaderName>,
    /// URL to which the client is redirected if the server answers 401.
    pub sign_in_url: Option<String>,
    /// Request headers that are sent to the authentication server; all if empty.
    pub request_headers: Vec<HeaderName>,
    /// Headers that are copied from the authentication server's response into the request to the application.
    pub response_headers: Vec<HeaderName>,
    pub response_pattern: Option<Regex>,
    /// Cookies that are copied from the authentication server's response into the response to the client.
    pub cookies: Vec<String>,
}

/// Resolves the services and files that middlewares name. A service is returned as its position in `Config::services`.
pub(crate) trait References {
    fn service(&mut self, name: &str) -> Result<usize>;
    fn service_at(&mut self, url: &Uri, transport: Transport) -> Result<usize>;
    fn files(&self) -> &Files;
    /// Reports a problem that leaves the middleware in force.
    fn warn(&mut self, text: String);
}

impl Middleware {
    pub(crate) fn read(kind: &str, options: &mut Options, references: &mut dyn References) -> Result<Self> {
        Ok(match kind {
            "addprefix" => Self::Rewrite(Rewrite::AddPrefix(options.required("prefix")?)),
            "stripprefix" => {
                // A request's path starts with a slash either way.
                options.flag("forceslash")?;
                Self::Rewrite(Rewrite::StripPrefix(options.words("prefixes")))
            }
            "stripprefixregex" => Self::Rewrite(Rewrite::StripRegex(options.list("regex")?)),
            "replacepath" => Self::Rewrite(Rewrite::Replace(options.required("path")?)),
            "replacepathregex" => Self::Rewrite(Rewrite::ReplaceRegex(
                options.required("regex")?,
                options.text("replacement").unwrap_or_default(),
            )),
            "redirectscheme" => Self::Redirect(Redirect::to_scheme(
                options.required("scheme")?,
                options.get("port")?,
                options.flag("permanent")?,
            )),
            "redirectregex" => Self::Redirect(Redirect::by_regex(options)?),
            "headers" => Self::Headers(Box::new(Headers::read(options)?)),
            "basicauth" => Self::BasicAuth(Users::read(options, references, false)?),
            "digestauth" => Self::DigestAuth(Users::read(options, references, true)?),
            "forwardauth" => Self::ForwardAuth(Box::new(ForwardAuth::read(options, references)?)),
            "ipallowlist" | "ipwhitelist" => Self::AllowList {
                networks: options.networks("sourcerange")?,
                client: options.section("ipstrategy").read(ClientAddress::read)?,
                refusal: options.get("rejectstatuscode")?.unwrap_or(StatusCode::FORBIDDEN),
            },
            "ratelimit" => Self::RateLimit(
                Rate::read(options)?,
                Source::read(options)?.unwrap_or(Source::Client(ClientAddress::default())),
            ),
            "inflightreq" => Self::InFlightLimit(
                options.required("amount")?,
                Source::read(options)?.unwrap_or(Source::Header(http::header::HOST)),
            ),
            "compress" => Self::Compress(Compress::read(options, references)?),
            "retry" => Self::Retry(Retry {
                attempts: options.required("attempts")?,
                interval: options.duration("initialinterval")?.unwrap_or_default(),
            }),
            "circuitbreaker" => Self::CircuitBreaker(Breaker::read(options)?),
            "buffering" => Self::Buffering {
                request_bytes: options.get("maxrequestbodybytes")?.unwrap_or(0),
                response_bytes: options.get("maxresponsebodybytes")?.unwrap_or(0),
                memory_bytes: options
                    .get("memrequestbodybytes")?
                    .max(options.get("memresponsebodybytes")?)
                    .unwrap_or(MAX_BUFFER_BYTES),
            },
            "errors" => Self::Errors {
                statuses: options
                    .with("status", |text| text.split(',').map(status_range).collect())?
                    .unwrap_or_default(),
                service: references.service(&options.required::<String>("service")?)?,
                query: options.text("query").unwrap_or_default(),
            },
            "encodedcharacters" => Self::RefuseEscapes(refused_escapes(options, false)?),
            "passtlsclientcert" if options.flag("pem")? => Self::PassClientCertificate,
            _ => return Err(options.invalid("", "unknown or unsupported middleware")),
        })
    }
}

fn status_range(text: &str) -> std::result::Result<RangeInclusive<u16>, std::num::ParseIntError> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Ok(first.trim().parse()?..=last.trim().parse()?)
}

impl Users {
    fn read(options: &mut Options, references: &mut dyn References, is_digest: bool) -> Result<Self> {
        let realm = options.text("realm").unwrap_or_else(|| "traefik".to_owned());
        let lines = options.files("usersfile", references.files())? + &options.words("users").join("\n");
        let is_known = |hash: &str| {
            ["$apr1$", "$1$", "$2", "$5$", "$6$", "{SHA}", PLAIN].iter().any(|start| hash.starts_with(start))
        };
        let user = |line: &str| match line.split(':').collect::<Vec<_>>()[..] {
            [name, hash] if !is_digest && is_known(hash) => Ok((name.to_owned(), hash.to_owned())),
            [name, own, hash] if is_digest && own == realm => Ok((name.to_owned(), hash.to_owned())),
            _ if is_digest => Err(options.invalid("users", format!("each user must be name:{realm}:hash"))),
            _ => Err(options.invalid(
                "users",
                "each user must be name:hash, by bcrypt, MD5 or SHA; in a stack file, write $$ for $",
            )),
        };
        let lines = lines.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut hashes = BTreeMap::new();
        let mut unreadable = Vec::new();
        for (line, number) in lines.zip(1..) {
            match user(line) {
                Ok((name, hash)) => drop(hashes.insert(name, hash)),
                // The entry may be a password, so only its position is shown.
                Err(problem) => unreadable.push((problem, number)),
            }
        }
        for (problem, number) in unreadable {
            if hashes.is_empty() {
                return Err(problem);
            }
            references.warn(format!("{problem}; user number {number} cannot sign in"));
        }
        Ok(Self {
            hashes,
            realm,
            header: options.get("headerfield")?,
            removes_authorization: options.flag("removeheader")?,
        })
    }
}

impl ForwardAuth {
    /// Returns the URL at which the client of a request signs in.
    pub fn sign_in_location(&self, request: &Variables<'_>) -> Option<String> {
        let url = self.sign_in_url.as_ref()?;
        if self.is_like_nginx { request.expand(url) } else { Some(url.clone()) }
    }

    /// Returns the path and the query at which the server is asked about a request.
    pub fn target(&self, request: &Variables<'_>) -> Option<Uri> {
        let target = self.url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        if self.is_like_nginx { request.expand(&target.to_string())?.parse().ok() } else { Some(target) }
    }

    /// Whether the server is another route of the request's own host. The proxy never connects to that name, which the
    /// client chooses.
    pub fn is_on_own_host(&self) -> bool {
        self.is_like_nginx && self.url.host() == Some("$host")
    }

    fn read(options: &mut Options, references: &mut dyn References) -> Result<Self> {
        let url = options.required("address")?;
        let transport = Transport {
            skips_verification: options.flag("tls.insecureskipverify")?,
            roots: options.files("tls.ca", references.files())?,
            response_timeout: Some(Duration::from_secs(30)),
            ..Transport::default()
        };
        // The limit applies only to a body that the server gets, and it gets none.
        options.get::<i64>("maxbodysize")?;
        options.choice("forwardbody", &[("false", ())])?;
        Ok(Self {
            user_header: options.get("headerfield")?,
            sign_in_url: options.text("authsigninurl"),
            service: references.service_at(&url, transport)?,
            url,
            trusts_forwarded: options.flag("trustforwardheader")?,
            max_body_bytes: options.get::<i64>("maxresponsebodysize")?.unwrap_or(0).try_into().unwrap_or(0),
            keeps_method: options.flag("preserverequestmethod")?,
            keeps_location: options.flag("preservelocationheader")?,
            is_like_nginx: false,
            request_headers: options.list("authrequestheaders")?,
            response_headers: options.list("authresponseheaders")?,
            response_pattern: options.with("authresponseheadersregex", |text| Regex::new(&format!("(?i){text}")))?,
            cookies: options.words("addauthcookiestoresponse"),
        })
    }
}
