//! Proves to an ACME server that we control the domain names of an order: chooses a challenge for each name, presents
//! the answers, and waits for the verdict.

use std::net::IpAddr;

use futures_util::future::join_all;
use instant_acme::{AuthorizationState, AuthorizationStatus, ChallengeType, Order, OrderStatus};
use rcgen::{CertificateParams, CustomExtension};
use skep_routes::resolver::Challenge;

use super::action::Action;
use super::dns::DnsRecord;
use super::lookup::Lookup;
use super::polling::{VALIDATION_PATIENCE, poll};
use super::{CHALLENGE_PATH, Publish};
use crate::Error;
use crate::error::FailedChallenge;
use crate::tls::authority;

/// The names of an order, with their challenges.
#[derive(Clone, Copy)]
pub(super) struct Proof<'a> {
    pub(super) names: &'a [(String, Challenge)],
    /// The choice for names with [`Challenge::Either`], if the server offers it.
    pub(super) preferred: &'a Challenge,
}

fn kind_of(challenge: &Challenge) -> ChallengeType {
    match challenge {
        Challenge::Http => ChallengeType::Http01,
        Challenge::TlsAlpn | Challenge::Either => ChallengeType::TlsAlpn01,
        Challenge::Dns(_) => ChallengeType::Dns01,
    }
}

fn name_of(kind: &ChallengeType) -> &str {
    match kind {
        ChallengeType::Http01 => "http-01",
        ChallengeType::TlsAlpn01 => "tls-alpn-01",
        ChallengeType::Dns01 => "dns-01",
        ChallengeType::Unknown(name) => name,
        _ => "another challenge",
    }
}

impl<'a> Proof<'a> {
    /// Returns the challenges that may prove a name and that the server offers, the best first. Nothing is proved for a
    /// name that is not the order's.
    fn usable(self, authorization: &AuthorizationState) -> Result<Vec<&'a Challenge>, Error> {
        let plain = |name: &str| {
            name.parse::<IpAddr>().map_or_else(|_| name.trim_start_matches("*.").to_lowercase(), |ip| ip.to_string())
        };
        let name = authorization.identifier().to_string();
        let exact = self.names.iter().find(|(own, _)| *own == name);
        let entry = exact.or_else(|| self.names.iter().find(|(own, _)| plain(own) == plain(&name)));
        let allowed = match &entry.ok_or(Error::NoAuthorization)?.1 {
            Challenge::Either if *self.preferred == Challenge::Http => vec![&Challenge::Http, &Challenge::TlsAlpn],
            Challenge::Either => vec![&Challenge::TlsAlpn, &Challenge::Http],
            own => vec![own],
        };
        let offered = Vec::from_iter(authorization.challenges.iter().map(|challenge| challenge.r#type.clone()));
        let usable = Vec::from_iter(allowed.iter().copied().filter(|own| offered.contains(&kind_of(own))));
        if usable.is_empty() {
            let list = |kinds: &[ChallengeType]| Vec::from_iter(kinds.iter().map(name_of)).join(" or ");
            let allowed = list(&Vec::from_iter(allowed.into_iter().map(kind_of)));
            return Err(Error::ChallengeNotOffered { name, allowed, offered: list(&offered) });
        }
        Ok(usable)
    }

    /// Answers the order's challenges and waits for the verdict.
    pub(super) async fn give(self, order: &mut Order, publish: &Publish<'_>) -> Result<(), Error> {
        let mut records = Vec::new();
        let name = self.names.first().map(|(name, _)| name);
        let outcome = async {
            // A wildcard and its domain share a record, so the server may look only when all answers are there.
            let with_choice = self.present(order, publish, &mut records).await?;
            if join_all(records.iter().map(DnsRecord::spread)).await.contains(&false) {
                tracing::warn!(name, "the zone's name servers did not show the record of a challenge; trying anyway");
            }
            let verdict = self.validate(order).await;
            if matches!(verdict, Err(Error::Acme(_) | Error::OrderRefused))
                && let Ok(Some(failed)) = failed_challenge(order, &with_choice).await
            {
                return Err(Error::ChallengesFailed(vec![failed]));
            }
            verdict
        };
        let outcome = outcome.await;
        for record in records {
            if let Err(error) = record.apply(Action::Cleanup).await {
                tracing::warn!(name, %error, "cannot remove the DNS record of a challenge");
            }
        }
        outcome
    }

    /// Puts the answer to each open challenge where the server will look for it. The caller must remove the `records`
    /// from DNS, also after an error. Returns the URLs of the authorizations that have a second usable challenge.
    async fn present(
        self,
        order: &mut Order,
        publish: &Publish<'_>,
        records: &mut Vec<DnsRecord<'a>>,
    ) -> Result<Vec<String>, Error> {
        let mut with_choice = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let usable = self.usable(&authorization)?;
            with_choice.extend((usable.len() > 1).then(|| authorization.url().to_owned()));
            let (name, how) = (authorization.identifier().to_string(), usable[0]);
            let challenge = authorization.challenge(kind_of(how)).ok_or(Error::NoAuthorization)?;
            let answer = challenge.key_authorization();
            match how {
                Challenge::Http => {
                    publish(format!("{CHALLENGE_PATH}{}", challenge.token), answer.as_str().to_owned()).await?
                }
                Challenge::TlsAlpn | Challenge::Either => {
                    let mut parameters = CertificateParams::new([name.clone()])?;
                    parameters.custom_extensions.push(CustomExtension::new_acme_identifier(answer.digest().as_ref()));
                    publish(name, authority::self_signed(&parameters)?).await?;
                }
                Challenge::Dns(dns) => {
                    let record = DnsRecord::locate(dns, Lookup::new(&dns.resolvers), &name, answer.dns_value()).await;
                    let applied = record.apply(Action::Present).await;
                    records.push(record);
                    applied?;
                }
            }
        }
        Ok(with_choice)
    }

    async fn validate(self, order: &mut Order) -> Result<(), Error> {
        let mut authorizations = order.authorizations();
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status == AuthorizationStatus::Pending {
                let kind = kind_of(self.usable(&authorization)?[0]);
                authorization.challenge(kind).ok_or(Error::NoAuthorization)?.set_ready().await?;
            }
        }
        poll(order, OrderStatus::Ready, VALIDATION_PATIENCE).await
    }
}

/// Returns the first challenge for which the server has an error. `with_choice` are the URLs of the authorizations that
/// had a second usable challenge: once one has failed, the server lists only that.
async fn failed_challenge(order: &mut Order, with_choice: &[String]) -> Result<Option<FailedChallenge>, Error> {
    /// These concern the name, so that every challenge would fail.
    const HOPELESS: [&str; 2] = ["urn:ietf:params:acme:error:dns", "urn:ietf:params:acme:error:caa"];
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        let had_choice = with_choice.iter().any(|url| url == authorization.url());
        for challenge in &authorization.refresh().await?.challenges {
            let Some(problem) = challenge.error.clone() else { continue };
            let is_hopeless = HOPELESS.contains(&problem.r#type.as_deref().unwrap_or_default());
            let kind = name_of(&challenge.r#type).to_owned();
            return Ok(Some(FailedChallenge { kind, problem, has_alternative: had_choice && !is_hopeless }));
        }
    }
    Ok(None)
}
