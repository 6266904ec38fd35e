//! The settings of a certificate resolver, which gets TLS certificates by ACME: its account at the ACME server, and the
//! kind of challenge by which it proves control of a domain.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use skep_model::Labels;
use skep_model::routing::certificate_request::KeyType;

use crate::options::Options;
use crate::{Files, Result};

pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Text that lists show in place of a credential.
pub const HIDDEN: &str = "(hidden)";
const CLOUDFLARE_API: &str = "https://api.cloudflare.com/client/v4";
const CREDENTIALS: [&str; 4] = ["cloudflare.token", "cloudflare.zonetoken", "cloudflare.key", "rfc2136.tsigsecret"];
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);
/// Upper limit of each wait for DNS, during which the order keeps one of the leader's lanes.
const MAX_DNS_WAIT: Duration = Duration::from_hours(24);

/// An account at an ACME server.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolver {
    pub directory: String,
    pub email: Option<String>,
    /// Root certificates of the ACME server as PEM; empty for those of the host.
    pub roots: String,
    /// Key id and key of an external account binding.
    pub binding: Option<(String, String)>,
    pub challenge: Challenge,
    pub key_type: KeyType,
    /// Common name of the root to which the chain should lead, if the server offers several.
    pub preferred_chain: Option<String>,
    /// The kind of certificate to order, such as `shortlived`.
    pub profile: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Challenge {
    Http,
    TlsAlpn,
    /// Whichever of those two the server offers, and passes. A CDN in front lets only the one by HTTP through.
    Either,
    Dns(Box<DnsChallenge>),
}

impl Challenge {
    /// Returns the challenges that [`Self::Either`] tries in one attempt, after so many have failed in a row.
    ///
    /// Let's Encrypt allows five failed validations of a name in an hour, and one a day in the long run. So only the
    /// first attempt and those that are hours apart try both challenges; the others alternate.
    pub fn turns(failures: u32) -> &'static [Self] {
        match failures {
            0 | 4..=6 => &[Self::TlsAlpn, Self::Http],
            _ if failures % 2 == 1 => &[Self::Http],
            _ => &[Self::TlsAlpn],
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DnsChallenge {
    pub provider: DnsProvider,
    /// Recursive name servers as `HOST:PORT`; empty for those of the host.
    pub resolvers: Vec<String>,
    /// Pause after the record is set.
    pub delay: Option<Duration>,
    /// Time for which the authoritative servers are polled for the record; `None` if they are not.
    pub propagation_timeout: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum DnsProvider {
    /// A program or a URL that sets the record.
    Hook(Credential),
    Cloudflare(Cloudflare),
    Rfc2136(Rfc2136),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Cloudflare {
    pub url: String,
    /// Address of the account if `token` is its global API key.
    pub email: Option<String>,
    pub token: Credential,
    /// Token that lists zones, if `token` may only edit records.
    pub zone_token: Option<Credential>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Rfc2136 {
    /// The server that takes updates, as `HOST:PORT`.
    pub nameserver: String,
    /// `None` for a server that allows updates by the sender's address.
    pub key: Option<TsigKey>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TsigKey {
    pub name: String,
    /// Number in the algorithm's name, as 256 in `hmac-sha256`.
    pub sha: u16,
    /// The key in base64.
    pub secret: Credential,
}

/// A text that `Debug` does not print.
#[derive(Clone, PartialEq)]
pub struct Credential(pub String);

impl fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(HIDDEN)
    }
}

impl Resolver {
    /// Reads the options that the settings have below `certificatesresolvers.NAME.acme`.
    pub fn parse(options: &Labels) -> Result<Self> {
        Options::new(options).read(|options| resolver(options, &Files::new()))
    }
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            directory: LETS_ENCRYPT.into(),
            email: None,
            roots: String::new(),
            binding: None,
            challenge: Challenge::Either,
            key_type: KeyType::Ec256,
            preferred_chain: None,
            profile: None,
        }
    }
}

/// Whether the value of the setting with this key is never shown, not even to an admin.
pub fn is_credential(key: &str) -> bool {
    key.to_lowercase().rsplit_once(".acme.dnschallenge.").is_some_and(|(_, rest)| CREDENTIALS.contains(&rest))
}

/// Returns the proxy's settings as lists show them.
pub fn without_credentials(settings: &Labels) -> Labels {
    let shown = |key: &str, value: &str| if is_credential(key) { HIDDEN.to_owned() } else { value.to_owned() };
    settings.iter().map(|(key, value)| (key.clone(), shown(key, value))).collect()
}

/// Returns the names of the secrets from which resolvers read credentials.
pub fn credential_secrets(settings: &Labels) -> Vec<&str> {
    let paths = settings.iter().filter(|(key, _)| key.to_lowercase().strip_suffix("file").is_some_and(is_credential));
    paths.flat_map(|(_, paths)| paths.split(',')).filter_map(|path| path.trim().rsplit('/').next()).collect()
}

pub(crate) fn resolver(options: &mut Options, files: &Files) -> Result<Resolver> {
    const KEY_TYPES: [(&str, KeyType); 6] = [
        ("EC256", KeyType::Ec256),
        ("EC384", KeyType::Ec384),
        ("RSA2048", KeyType::Rsa2048),
        ("RSA3072", KeyType::Rsa3072),
        ("RSA4096", KeyType::Rsa4096),
        ("RSA8192", KeyType::Rsa8192),
    ];
    // Certificates are kept in the swarm's state, and every entry point answers challenges.
    options.text("storage");
    let is_set = |key| options.peek(key).is_some_and(|value| !value.is_empty());
    let (is_http_set, is_alpn_set) = (is_set("httpchallenge"), is_set("tlschallenge"));
    let http = options.switched("httpchallenge", |section| Ok(section.text("entrypoint")))?.is_some();
    let by_port = match (options.flag("tlschallenge")?, http) {
        (true, true) => Challenge::Either,
        (true, false) => Challenge::TlsAlpn,
        (false, true) => Challenge::Http,
        // To switch one off is to choose the other.
        (false, false) if is_http_set => Challenge::TlsAlpn,
        (false, false) if is_alpn_set => Challenge::Http,
        (false, false) => Challenge::Either,
    };
    let dns = options.switched("dnschallenge", |section| dns_challenge(section, files))?;
    Ok(Resolver {
        directory: options.text("caserver").unwrap_or_else(|| LETS_ENCRYPT.to_owned()),
        email: options.text("email"),
        roots: options.files("cacertificates", files)?,
        binding: options.switched("eab", |eab| Ok((eab.required("kid")?, eab.required("hmacencoded")?)))?,
        challenge: dns.map_or(by_port, |dns| Challenge::Dns(Box::new(dns))),
        key_type: options.choice("keytype", &KEY_TYPES)?.unwrap_or(KeyType::Ec256),
        preferred_chain: options.text("preferredchain"),
        profile: options.text("profile"),
    })
}

fn dns_challenge(options: &mut Options, files: &Files) -> Result<DnsChallenge> {
    let provider = match options.text("provider").map(|name| name.to_lowercase()).as_deref() {
        Some("cloudflare") => {
            DnsProvider::Cloudflare(options.section("cloudflare").read(|own| cloudflare(own, files))?)
        }
        Some("rfc2136" | "dnsupdate") => {
            DnsProvider::Rfc2136(options.section("rfc2136").read(|own| rfc2136(own, files))?)
        }
        None | Some("exec" | "httpreq") => {
            let advice = "a program or a URL that sets the record is required, or the provider cloudflare or rfc2136; \
                names that are reachable and no wildcards need no dnschallenge";
            DnsProvider::Hook(Credential(options.text("hook").ok_or_else(|| options.invalid("hook", advice))?))
        }
        Some(other) => {
            let advice = format!("{other} is not built in; use cloudflare or rfc2136, or exec or httpreq with a hook");
            return Err(options.invalid("provider", advice));
        }
    };
    let mut wait = |key: &str| match options.duration(key)? {
        Some(time) if time > MAX_DNS_WAIT => Err(options.invalid(key, "must be at most 24h")),
        time => Ok(time),
    };
    let delay = wait("propagation.delaybeforechecks")?.or(wait("delaybeforecheck")?);
    let timeout = wait("propagation.timeout")?.unwrap_or(PROPAGATION_TIMEOUT);
    let mut is_checked = true;
    for key in ["disablepropagationcheck", "propagation.disablechecks", "propagation.disableanschecks"] {
        is_checked &= !options.flag(key)?;
    }
    let resolvers = options.words("resolvers").iter().map(|server| with_port(server)).collect();
    Ok(DnsChallenge { provider, resolvers, delay, propagation_timeout: is_checked.then_some(timeout) })
}

fn cloudflare(options: &mut Options, files: &Files) -> Result<Cloudflare> {
    let token = credential(options, "token", files)?;
    let global_key = credential(options, "key", files)?;
    let (token, email) = match (token, global_key, options.text("email")) {
        (Some(token), ..) => (token, None),
        (None, Some(key), Some(email)) => (key, Some(email)),
        _ => {
            return Err(
                options.invalid("token", "an API token with the permissions Zone:Read and DNS:Edit is required")
            );
        }
    };
    let url = options.text("url").unwrap_or_else(|| CLOUDFLARE_API.to_owned());
    Ok(Cloudflare { url, email, token, zone_token: credential(options, "zonetoken", files)? })
}

fn rfc2136(options: &mut Options, files: &Files) -> Result<Rfc2136> {
    let sha = options.with("tsigalgorithm", |text| {
        let number =
            text.to_lowercase().trim_end_matches('.').strip_prefix("hmac-sha").and_then(|rest| rest.parse().ok());
        number
            .filter(|sha| [1, 224, 256, 384, 512].contains(sha))
            .ok_or("must be hmac-sha1, -sha224, -sha256, -sha384 or -sha512")
    })?;
    let key = match (options.text("tsigkey"), credential(options, "tsigsecret", files)?) {
        // The default is Traefik's.
        (Some(name), Some(secret)) => Some(TsigKey { name, sha: sha.unwrap_or(1), secret }),
        (None, None) => None,
        _ => return Err(options.invalid("tsigkey", "set both tsigkey and tsigsecret, or neither")),
    };
    Ok(Rfc2136 { nameserver: with_port(&options.required::<String>("nameserver")?), key })
}

/// Reads a credential from `key`, or from the secret that `KEYfile` names.
fn credential(options: &mut Options, key: &str, files: &Files) -> Result<Option<Credential>> {
    let stored = options.files(&format!("{key}file"), files)?;
    match options.text(key).unwrap_or(stored).trim() {
        "" => Ok(None),
        HIDDEN => Err(options.invalid(key, "lists do not show this value; give the real one")),
        text => Ok(Some(Credential(text.to_owned()))),
    }
}

/// Adds the port of DNS to a server that has none.
pub fn with_port(server: &str) -> String {
    match server.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => format!("[{}]:53", IpAddr::V6(address)),
        Err(_) if server.contains(':') => server.to_owned(),
        Err(_) => format!("{server}:53"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Resolver> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let labels = pairs.map(|(key, value)| (key.replace("D.", "dnschallenge."), value.to_owned())).collect();
        let files = [("token".to_owned(), "PRIVATE\n".to_owned())].into();
        Options::new(&labels).read(|options| resolver(options, &files))
    }

    #[test]
    fn a_dns_provider_takes_its_credential_from_a_secret_and_never_prints_it() {
        let own = "D.provider=cloudflare D.cloudflare.tokenfile=/run/secrets/token D.resolvers=ns.test,::1,10.0.0.1:54";
        let resolver = read(&format!("{own} keyType=rsa4096 preferredChain=X1")).unwrap();
        assert!(!format!("{resolver:?}").contains("PRIVATE"));
        assert_eq!((resolver.key_type, resolver.preferred_chain.as_deref()), (KeyType::Rsa4096, Some("X1")));
        let Challenge::Dns(dns) = resolver.challenge else { panic!("another challenge") };
        assert_eq!(dns.resolvers, ["ns.test:53", "[::1]:53", "10.0.0.1:54"]);
        assert!(matches!(dns.provider, DnsProvider::Cloudflare(api) if api.token.0 == "PRIVATE"));
        assert!(is_credential("certificatesResolvers.a.acme.dnsChallenge.rfc2136.tsigSecret"));
        assert!(!is_credential("certificatesresolvers.a.acme.dnschallenge.cloudflare.tokenfile"));
    }

    #[test]
    fn either_challenge_may_prove_a_name_unless_the_settings_choose_one() {
        for (text, challenge) in [
            ("email=a@b.test", Challenge::Either),
            ("tlschallenge=true httpchallenge=true", Challenge::Either),
            ("tlschallenge=true", Challenge::TlsAlpn),
            ("httpchallenge=false", Challenge::TlsAlpn),
            ("httpchallenge.entrypoint=web", Challenge::Http),
            ("tlschallenge=false", Challenge::Http),
        ] {
            assert_eq!(read(text).unwrap().challenge, challenge, "{text}");
        }
    }

    #[test]
    fn a_name_that_keeps_failing_stays_within_lets_encrypts_limits_and_has_both_challenges_tried() {
        let (mut now, mut validations) = (Duration::ZERO, Vec::new());
        for failures in 0..20 {
            validations.extend(Challenge::turns(failures).iter().map(|_| now));
            let within = |time| validations.iter().filter(|at| now - **at < time).count();
            assert!(within(Duration::from_hours(1)) <= 5, "{failures}");
            assert!(failures < 8 || within(Duration::from_hours(24)) == 1, "{failures}");
            let two_attempts = [failures, failures + 1].map(Challenge::turns).concat();
            assert!(two_attempts.contains(&Challenge::Http) && two_attempts.contains(&Challenge::TlsAlpn));
            now += crate::certificates::retry_delay(failures + 1);
        }
    }

    #[test]
    fn an_incomplete_dns_provider_is_refused_with_the_missing_option() {
        for (text, reason) in [
            ("D.provider=route53", "route53 is not built in"),
            ("D.provider=cloudflare D.cloudflare.key=k", "cloudflare.token: an API token"),
            ("D.provider=cloudflare D.cloudflare.token=(hidden)", "give the real one"),
            ("D.provider=rfc2136", "rfc2136.nameserver: a value is required"),
            ("D.provider=rfc2136 D.rfc2136.nameserver=a D.rfc2136.tsigkey=k", "both tsigkey and tsigsecret"),
            ("D.provider=rfc2136 D.rfc2136.tsigalgorithm=hmac-md5", "must be hmac-sha1"),
            ("D.hook=x D.cloudflare.token=t", "cloudflare.token: unknown or unsupported"),
            ("D.hook=x D.delaybeforecheck=25h", "at most 24h"),
        ] {
            assert!(read(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
