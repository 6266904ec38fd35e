//! Finds the issuer and the keys for a certificate that a Kubernetes object asks for.

use skep_model::Labels;
use skep_model::kubernetes::data::DataSet;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::Stored;
use skep_model::routing::certificate_request::{
    AUTHORITY, AcmeSolver, CHAIN, CertificateIssuer, CertificateRequest, PRIVATE_KEY, RequestedCertificate, SignedKey,
};
use skep_model::routing::proxy::{self, ProxySettings};
use skep_routes::settings::{Challenge, Resolver, Settings};
use skep_store::View;

use crate::routing::Routing;

/// An issuer with the values of its Secrets.
#[derive(Clone, Debug, PartialEq)]
pub enum ResolvedIssuer {
    OwnKey,
    Authority(SignedKey),
    /// Each name has the challenge that proves it.
    Acme {
        account: Box<Resolver>,
        names: Vec<(String, Challenge)>,
    },
}

/// Whether only an admin may use the issuer of this name, because others than its namespace trust it.
pub fn is_for_admins(name: &str, issuer: &CertificateIssuer) -> bool {
    match issuer {
        CertificateIssuer::SelfSigned => false,
        CertificateIssuer::Authority { .. } => name.starts_with("clusterissuers/"),
        CertificateIssuer::Acme { .. } => true,
    }
}

/// See [`skep_model::routing::certificate_request::IssuerAttempt::basis`].
pub fn basis(view: &View, issuer: &str) -> u64 {
    let secrets = match view.get::<CertificateIssuer>(issuer).map(|stored| stored.spec) {
        None | Some(CertificateIssuer::SelfSigned) => Vec::new(),
        Some(CertificateIssuer::Authority { secret }) => vec![secret],
        Some(CertificateIssuer::Acme { solvers, .. }) => {
            solvers.iter().flat_map(|solver| solver.secret_options.values()).map(|(secret, _)| secret).collect()
        }
    };
    let own = view.get::<Document>(issuer).map_or(0, |stored| stored.meta.version);
    secrets
        .into_iter()
        .filter_map(|secret| view.get::<DataSet>(secret))
        .map(|stored| stored.meta.version)
        .fold(own, u64::max)
}

/// Returns the certificate in a Secret.
pub fn content_of(view: &View, secret: &str) -> Option<SignedKey> {
    let data = view.get::<DataSet>(secret)?.spec;
    let text = |key| data.text(key).map(str::to_owned);
    Some(SignedKey { key: text(PRIVATE_KEY)?, chain: text(CHAIN)?, authority: text(AUTHORITY).unwrap_or_default() })
}

/// Returns an issuer without names to prove, or what it lacks.
pub fn of_issuer(view: &View, issuer: &CertificateIssuer) -> Result<ResolvedIssuer, String> {
    match issuer {
        CertificateIssuer::SelfSigned => Ok(ResolvedIssuer::OwnKey),
        CertificateIssuer::Authority { secret } => {
            let missing = || format!("{secret} does not exist, or lacks {CHAIN} or {PRIVATE_KEY}");
            content_of(view, secret).map(ResolvedIssuer::Authority).ok_or_else(missing)
        }
        CertificateIssuer::Acme { roots, solvers } => {
            // All solvers have the same account, and one that lacks its token must not stop the others.
            let resolvers = solvers.iter().map(|solver| resolver(view, solver));
            let usable = resolvers.reduce(Result::or).ok_or("the issuer has no solver")??;
            let account = Box::new(Resolver { roots: roots.clone(), ..usable });
            Ok(ResolvedIssuer::Acme { account, names: Vec::new() })
        }
    }
}

/// Returns who signs a request, or why nobody does.
pub fn of_request(view: &View, request: &Stored<'_, CertificateRequest>) -> Result<ResolvedIssuer, String> {
    let requested = &request.spec.requested;
    let issuer = view.get::<CertificateIssuer>(&requested.issuer).map(|stored| stored.spec);
    let mut resolved_issuer = match issuer {
        Some(issuer) => of_issuer(view, issuer)?,
        None => of_settings(view, &requested.issuer).ok_or_else(|| format!("{} does not exist", requested.issuer))?,
    };
    if !request.spec.is_approved && issuer.is_none_or(|issuer| is_for_admins(&requested.issuer, issuer)) {
        return Err(format!(
            "only an admin may use {}: delete the Certificate, and have an admin create it",
            requested.issuer
        ));
    }
    if let ResolvedIssuer::Acme { account, names } = &mut resolved_issuer {
        let labels = view.get::<Document>(request.name).map(|stored| stored.spec.labels.clone()).unwrap_or_default();
        for name in names_to_prove(requested)? {
            let challenge = match issuer {
                Some(CertificateIssuer::Acme { solvers, .. }) => {
                    resolver(view, solver_for(solvers, &name, &labels)?)?.challenge
                }
                _ => account.challenge.clone(),
            };
            if !matches!(challenge, Challenge::Dns(_)) && !Routing::of(view).is_public() {
                return Err("the proxy is off, so nothing would answer the challenge: see `skep proxy`".to_owned());
            }
            names.push((name, challenge));
        }
    }
    Ok(resolved_issuer)
}

/// A resolver of the proxy stands in for the issuer of its name.
fn of_settings(view: &View, issuer: &str) -> Option<ResolvedIssuer> {
    let files = proxy::files(view.secrets().map(|secret| &**secret));
    let mut settings = Settings::parse(&view.only::<ProxySettings>().0, &files);
    let account = Box::new(settings.resolvers.remove(&ObjectName::parse(issuer)?.name)??);
    Some(ResolvedIssuer::Acme { account, names: Vec::new() })
}

fn names_to_prove(requested: &RequestedCertificate) -> Result<Vec<String>, String> {
    if requested.is_authority || !requested.uris.is_empty() || !requested.emails.is_empty() {
        return Err("an ACME server signs no isCA, uris or emailAddresses: use an issuer of the type ca".to_owned());
    }
    let mut names = requested.hosts.clone();
    names.extend(requested.addresses.iter().map(ToString::to_string));
    names.extend(requested.common_name().map(str::to_lowercase));
    names.sort();
    names.dedup();
    Ok(names)
}

/// Chooses as cert-manager does: by the name itself, then the longest zone, then the most labels, then the first.
fn solver_for<'a>(solvers: &'a [AcmeSolver], name: &String, labels: &Labels) -> Result<&'a AcmeSolver, String> {
    let is_in = |zone: &&String| name == *zone || name.ends_with(&format!(".{zone}"));
    let zone_length = |solver: &AcmeSolver| solver.zones.iter().filter(is_in).map(String::len).max();
    let fitting = solvers.iter().rev().filter(|solver| {
        (solver.names.is_empty() || solver.names.contains(name))
            && (solver.zones.is_empty() || zone_length(solver).is_some())
            && solver.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && !(name.starts_with("*.") && solver.options.contains_key("httpchallenge"))
    });
    let best = fitting.max_by_key(|solver| (!solver.names.is_empty(), zone_length(solver), solver.labels.len()));
    best.ok_or_else(|| {
        format!("no solver of the issuer takes {name}: check the selectors, and use dns01 for a wildcard")
    })
}

fn resolver(view: &View, solver: &AcmeSolver) -> Result<Resolver, String> {
    let mut options = solver.options.clone();
    for (option, (secret, key)) in &solver.secret_options {
        let value = view.get::<DataSet>(secret).and_then(|stored| stored.spec.text(key));
        let value = value.ok_or_else(|| format!("{secret} does not exist, or lacks the key {key}"))?;
        options.insert(option.clone(), value.to_owned());
    }
    Resolver::parse(&options)
}
