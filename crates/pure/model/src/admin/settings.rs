//! `skep settings`: the swarm's settings for the dashboard, single sign-on, metrics, alerts and failover.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Labels;
use crate::admin::access::{Account, Role};
use crate::deploys::stack::git::{GitAddress, Transport};
use crate::error::{Invalid, invalid};
use crate::networking::encryption;
use crate::services::storage::{FAILOVER_DELAYS, parse_failover_delay};
use crate::time::parse_go_duration;

pub struct Setting {
    pub key: &'static str,
    pub default: &'static str,
    pub help: &'static str,
    kind: Kind,
}

enum Kind {
    Text,
    Password,
    Switch,
    /// A number from 1 to this limit.
    Number(u16),
    Duration,
    FailoverDelay,
    Domain,
    /// A URL with one of these schemes.
    Url(&'static [&'static str]),
    Telegram,
    Roles,
    PublicKey,
    /// The address of a git repository that needs no credentials, or an absolute path.
    Repository,
    OneOf(&'static [&'static str]),
}

macro_rules! settings {
    ($($name:ident: $key:literal, $default:literal, $kind:expr, $help:literal;)*) => {
        $(pub const $name: &Setting = &Setting { key: $key, default: $default, help: $help, kind: $kind };)*
        pub const ALL: &[&Setting] = &[$($name),*];
    };
}

const HTTP: Kind = Kind::Url(&["https", "http"]);
const ENCRYPTION: Kind = Kind::OneOf(&[encryption::OFF, encryption::PUBLIC, encryption::ALWAYS]);
const SMTP: Kind = Kind::Url(&["smtps", "smtp"]);

settings! {
    DASHBOARD_PORT: "dashboard.port", "443", Kind::Number(u16::MAX), "HTTPS port on every host";
    DASHBOARD_DOMAIN: "dashboard.domain", "", Kind::Domain, "Name of the managers that gets a certificate";
    DASHBOARD_SESSION: "dashboard.session", "12h", Kind::Duration, "Time after which a session ends";
    SECOND_FACTOR: "dashboard.second-factor", "optional", Kind::OneOf(&["optional", "admins", "all"]), "Accounts that need one-time codes: optional, admins or all";
    OIDC_ISSUER: "oidc.issuer", "", Kind::Url(&["https"]), "URL of the OpenID Connect provider";
    OIDC_CLIENT_ID: "oidc.client-id", "skep", Kind::Text, "Client id at the provider";
    OIDC_CLIENT_SECRET: "oidc.client-secret", "", Kind::Password, "Client secret; none for a public client";
    OIDC_SCOPES: "oidc.scopes", "openid profile email", Kind::Text, "Scopes to ask for";
    OIDC_CLAIM: "oidc.claim", "groups", Kind::Text, "Claim whose values give the roles, or its path";
    OIDC_ROLES: "oidc.roles", "", Kind::Roles, "VALUE=ROLE, separated by semicolons";
    OIDC_EMAIL_DOMAINS: "oidc.email-domains", "", Kind::Text, "Domains whose addresses count as verified";
    OTHER_TOOLS: "automation.other-tools", "false", Kind::Switch, "Labels of swarm-cronjob, Shepherd and others work";
    NETWORK_ANYWHERE: "network.anywhere", "false", Kind::Switch, "Hosts may be behind NAT; all overlays are encrypted";
    NETWORK_ENCRYPTION: "network.encryption", "public", ENCRYPTION, "Overlays are encrypted: off, public (if a host has such an address) or always";
    KUBERNETES_ENABLED: "kubernetes.enabled", "false", Kind::Switch, "Managers serve the Kubernetes API";
    KUBERNETES_PORT: "kubernetes.port", "6443", Kind::Number(u16::MAX), "TLS port of that API on every manager";
    METRICS_ENABLED: "metrics.enabled", "true", Kind::Switch, "Managers keep 30 days of usage and traffic";
    ALERTS_WEBHOOK: "alerts.webhook", "", HTTP, "URL that gets alerts as JSON";
    ALERTS_NTFY: "alerts.ntfy", "", HTTP, "URL of an ntfy topic";
    ALERTS_SLACK: "alerts.slack", "", HTTP, "URL of an incoming webhook of Slack";
    ALERTS_DISCORD: "alerts.discord", "", HTTP, "URL of a webhook of Discord";
    ALERTS_TEAMS: "alerts.teams", "", HTTP, "URL of a webhook of a workflow in Microsoft Teams";
    ALERTS_TELEGRAM: "alerts.telegram", "", Kind::Telegram, "A bot's token and a chat's id: TOKEN@CHAT";
    ALERTS_HEARTBEAT: "alerts.heartbeat", "", HTTP, "URL that the leader calls for as long as the swarm works";
    ALERTS_HEARTBEAT_EVERY: "alerts.heartbeat-every", "1m", Kind::Duration, "Time between two such calls";
    ALERTS_DEPLOYS: "alerts.deploys", "false", Kind::Switch, "The channels are told of each deploy that succeeds";
    ALERTS_SMTP: "alerts.smtp", "", SMTP, "Mail server: smtp://USER:PASSWORD@HOST:587";
    ALERTS_MAIL_FROM: "alerts.mail-from", "", Kind::Text, "Sender of mails; else the first recipient";
    ALERTS_MAIL_TO: "alerts.mail-to", "", Kind::Text, "Recipients, separated by commas";
    ALERTS_DELAY: "alerts.delay", "30s", Kind::Duration, "Time that a problem, or its end, must last";
    ALERTS_DISK_PERCENT: "alerts.disk-percent", "90", Kind::Number(100), "Use of a disk that raises an alert";
    ALERTS_CHECK_NETWORK: "alerts.check-network", "true", Kind::Switch, "The leader tests domains, web ports and the paths between hosts";
    FAILOVER_DELAY: "failover.delay", "30s", Kind::FailoverDelay, "Time before the only writer of shared storage is replaced";
    UPGRADE_KEY: "upgrade.key", "", Kind::PublicKey, "Public key of minisign that must have signed the file of an upgrade";
    CATALOGUE: "catalogue", "", Kind::Repository, "Git URL or managers' folder with more templates, in Dokploy's format";
    TRUSTED_CA: "trusted-ca", "", Kind::Text, "PEM of more authorities for all outgoing TLS";
}

/// The settings that each switch on one channel for alerts.
pub const ALERT_CHANNELS: [&Setting; 7] =
    [ALERTS_WEBHOOK, ALERTS_NTFY, ALERTS_SMTP, ALERTS_SLACK, ALERTS_DISCORD, ALERTS_TELEGRAM, ALERTS_TEAMS];
/// The settings that a leader of release 0.2.0 would ignore.
pub const OF_THIRD_FORMAT: &[&Setting] = &[
    NETWORK_ENCRYPTION,
    UPGRADE_KEY,
    SECOND_FACTOR,
    ALERTS_SLACK,
    ALERTS_DISCORD,
    ALERTS_TELEGRAM,
    ALERTS_TEAMS,
    ALERTS_HEARTBEAT,
    ALERTS_DEPLOYS,
];

/// Returns the URL of `sendMessage` and the chat that a value of [`ALERTS_TELEGRAM`] stands for.
pub fn telegram_call(value: &str) -> Option<(String, &str)> {
    if value.starts_with("https://") || value.starts_with("http://") {
        let (_, query) = value.split_once("/sendMessage?")?;
        return Some((value.to_owned(), query.split('&').find_map(|pair| pair.strip_prefix("chat_id="))?));
    }
    let (token, chat) = value.split_once('@')?;
    let is_token =
        token.contains(':') && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":-_".contains(&byte));
    (is_token && !chat.is_empty()).then(|| (format!("https://api.telegram.org/bot{token}/sendMessage"), chat))
}

/// The values that were set, by key.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings(Labels);

impl Settings {
    /// `None` restores the default. Errors do not repeat values, which may be passwords.
    pub fn set(&mut self, key: &str, value: Option<String>) -> Result<(), Invalid> {
        let Some(setting) = ALL.iter().find(|setting| setting.key == key) else {
            return invalid(format!("there is no setting {key:?}: see `skep settings ls`"));
        };
        match value.filter(|value| !value.is_empty()) {
            None if key == NETWORK_ENCRYPTION.key => self.0.insert(key.to_owned(), setting.default.to_owned()),
            None => self.0.remove(key),
            Some(value) => match setting.kind.check(&value) {
                Ok(()) => self.0.insert(key.to_owned(), value),
                Err(wanted) => return invalid(format!("{key} must be {wanted}")),
            },
        };
        Ok(())
    }

    pub fn text(&self, setting: &Setting) -> &str {
        match self.0.get(setting.key) {
            Some(value) => value,
            // Only a swarm that is older than this setting lacks it, and its hosts may be unable to encrypt.
            None if setting.key == NETWORK_ENCRYPTION.key => encryption::OFF,
            None => setting.default,
        }
    }

    pub fn is_on(&self, setting: &Setting) -> bool {
        self.text(setting) == "true"
    }

    pub fn number(&self, setting: &Setting) -> u16 {
        self.text(setting).parse().unwrap_or_default()
    }

    pub fn duration(&self, setting: &Setting) -> Duration {
        Duration::from_nanos(parse_go_duration(self.text(setting)).unwrap_or(0).unsigned_abs())
    }

    /// Returns the keys of the settings whose values are secret.
    pub fn hidden_keys(&self) -> impl Iterator<Item = &'static str> {
        ALL.iter().filter(|setting| self.shown(setting) == "(hidden)").map(|setting| setting.key)
    }

    /// The value for lists. The URL of an alert channel is as good as a password.
    pub fn shown(&self, setting: &Setting) -> &str {
        match (self.text(setting), &setting.kind) {
            ("", _) => "",
            (_, Kind::Password | Kind::Telegram) => "(hidden)",
            (_, Kind::Url(_)) if setting.key != OIDC_ISSUER.key => "(hidden)",
            (text, Kind::PublicKey) => text.split_whitespace().last().unwrap_or(text),
            _ if setting.key == TRUSTED_CA.key => "(set)",
            (text, _) => text,
        }
    }

    /// Whether the account must get a second factor before it can have a session.
    pub fn misses_second_factor(&self, account: &Account) -> bool {
        account.second_factor.is_none()
            && matches!((self.text(SECOND_FACTOR), &account.role), ("all", _) | ("admins", Role::Admin))
    }

    /// Whether single sign-on gives somebody the role admin.
    pub fn has_oidc_admins(&self) -> bool {
        let mapped = roles(self.text(OIDC_ROLES)).unwrap_or_default();
        !self.text(OIDC_ISSUER).is_empty() && mapped.iter().any(|(_, role)| *role == Role::Admin)
    }

    /// The role of somebody who has these values in the claim [`OIDC_CLAIM`].
    pub fn oidc_role(&self, values: &[&str]) -> Option<Role> {
        let own = roles(self.text(OIDC_ROLES))?.into_iter().filter(|(value, _)| values.contains(value));
        own.map(|(_, role)| role).reduce(Role::union)
    }
}

fn roles(text: &str) -> Option<Vec<(&str, Role)>> {
    let pairs = text.split_terminator(';').map(|pair| pair.rsplit_once('='));
    pairs.map(|pair| Some((pair?.0.trim(), pair?.1.trim().parse().ok()?))).collect()
}

impl Kind {
    /// The error says what the value must be.
    fn check(&self, value: &str) -> Result<(), String> {
        let is_label =
            |label: &str| !label.is_empty() && label.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '-'));
        let (fits, wanted) = match self {
            _ if value.len() > 16 << 10 => (false, "at most 16 KiB long".to_owned()),
            Self::Text | Self::Password => return Ok(()),
            Self::Switch => (value.parse::<bool>().is_ok(), "true or false".to_owned()),
            Self::Number(max) => {
                (value.parse().is_ok_and(|it| (1..=*max).contains(&it)), format!("a number from 1 to {max}"))
            }
            Self::Duration => {
                (parse_go_duration(value).is_some_and(|it| it > 0), "a duration such as 30s or 12h".to_owned())
            }
            Self::FailoverDelay => (parse_failover_delay(value).is_some(), FAILOVER_DELAYS.to_owned()),
            Self::Domain => {
                (value.split('.').all(is_label), "a name in lower case, such as swarm.example.com".to_owned())
            }
            Self::Url(schemes) => (
                value.split_once("://").is_some_and(|(scheme, rest)| schemes.contains(&scheme) && !rest.is_empty()),
                format!("a URL that starts with {}://", schemes.join(":// or ")),
            ),
            Self::Telegram => (
                telegram_call(value).is_some(),
                "like 123456:ABC-DEF@-1001234, or the URL of sendMessage with ?chat_id=".to_owned(),
            ),
            Self::OneOf(words) => (words.contains(&value), format!("one of {}", words.join(", "))),
            Self::PublicKey => (
                value.split_whitespace().last().is_some_and(|key| key.len() == 56 && key.starts_with("RW")),
                "a public key of minisign, such as @minisign.pub".to_owned(),
            ),
            Self::Repository => (
                GitAddress::parse(value)
                    .is_ok_and(|address| address.server().is_ok_and(|(transport, _)| transport != Transport::Ssh)),
                "the https:// URL of a public git repository, or the absolute path of a folder on the managers"
                    .to_owned(),
            ),
            Self::Roles => (roles(value).is_some(), "like ops=admin;shop=operator:shop;staff=read-only".to_owned()),
        };
        if fits { Ok(()) } else { Err(wanted) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsetting_the_encryption_gives_what_a_new_swarm_has() {
        let mut settings = Settings::default();
        assert_eq!(settings.text(NETWORK_ENCRYPTION), encryption::OFF);
        settings.set(NETWORK_ENCRYPTION.key, None).unwrap();
        assert_eq!(settings.text(NETWORK_ENCRYPTION), encryption::PUBLIC);
    }

    #[test]
    fn values_are_checked_and_passwords_hidden() {
        let mut settings = Settings::default();
        ALL.iter().for_each(|it| settings.set(it.key, Some(it.default.into())).unwrap());
        for (key, value) in [("dashboard.port", "0"), ("oidc.issuer", "http://a"), ("oidc.roles", "a=root"), ("a", "b")]
        {
            assert!(settings.set(key, Some(value.into())).is_err(), "{key}");
        }
        for address in ["templates", "git@example.com:a/b", "https://token@example.com/a"] {
            assert!(settings.set("catalogue", Some(address.into())).is_err(), "{address}");
        }
        for address in ["/srv/templates", "https://example.com/a.git#main"] {
            settings.set("catalogue", Some(address.into())).unwrap();
        }
        settings.set("alerts.smtp", Some("smtps://a:b@c".into())).unwrap();
        assert_eq!(settings.shown(ALERTS_SMTP), "(hidden)");
        settings.set("oidc.roles", Some("cn=Shop Team=operator:a; b=operator:b;c=admin;".into())).unwrap();
        assert_eq!(settings.oidc_role(&["b", "cn=Shop Team"]), "operator:a,b".parse().ok());
        assert_eq!(settings.oidc_role(&["d"]), None);
    }
}
