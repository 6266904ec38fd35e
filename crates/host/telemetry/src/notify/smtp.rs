//! Connects to the mail server of the setting `alerts.smtp`.

use std::time::Duration;

use lettre::address::Envelope;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{Certificate, SmtpConnection, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{Error as SmtpError, SMTP_PORT, SUBMISSION_PORT, SUBMISSIONS_PORT};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use skep_model::admin::settings::{self, Settings};
use skep_model::error::sentence;

use crate::{Error, http};

/// Servers scan a mail before they confirm it. A client that gives up meanwhile sends it twice.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encryption {
    None,
    StartTls,
    FromTheStart,
}

pub(super) struct Server {
    url: Url,
    encryption: Encryption,
    tls: TlsParameters,
    own_name: ClientId,
}

impl Server {
    pub(super) fn new(settings: &Settings, url: Url, own_name: String) -> Result<Self, Error> {
        let roots = skep_outbound::tls::authorities(settings.text(settings::TRUSTED_CA))
            .flat_map(|der| Certificate::from_der(der.to_vec()));
        let tls = TlsParameters::builder(url.host_str().unwrap_or_default().to_owned());
        let tls = roots.fold(tls, |tls, root| tls.add_root_certificate(root)).build()?;
        let encryption = match url.scheme() {
            "smtps" => Encryption::FromTheStart,
            _ if url.password().is_some() || url.query() == Some("tls=required") => Encryption::StartTls,
            _ => Encryption::None,
        };
        Ok(Self { url, encryption, tls, own_name: ClientId::Domain(own_name) })
    }

    pub(super) fn send(&self, envelope: &Envelope, mail: &[u8]) -> Result<(), Error> {
        let mut connection = match (self.url.port(), self.encryption) {
            (Some(port), _) => self.connect(port),
            (None, Encryption::None) => self.connect(SMTP_PORT),
            (None, Encryption::StartTls) => {
                self.connect(SUBMISSION_PORT).or_else(|error| self.connect(SMTP_PORT).or(Err(error)))
            }
            (None, Encryption::FromTheStart) => self.connect(SUBMISSIONS_PORT),
        }?;
        if let Some(password) = self.url.password() {
            let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
            connection.auth(DEFAULT_MECHANISMS, &Credentials::new(decoded(self.url.username()), decoded(password)))?;
        }
        // This fails only on a closed connection, which the next line reports.
        let _ = connection.set_timeout(Some(CONFIRMATION_TIMEOUT));
        connection.send(envelope, mail)?;
        connection.abort();
        Ok(())
    }

    fn connect(&self, port: u16) -> Result<SmtpConnection, Error> {
        let host = self.url.host_str().unwrap_or_default();
        let tls = (self.encryption == Encryption::FromTheStart).then_some(&self.tls);
        let connected = SmtpConnection::connect((host, port), Some(http::TIMEOUT), &self.own_name, tls, None);
        let mut connection = connected.map_err(|error| self.with_advice(port, error))?;
        if self.encryption == Encryption::StartTls {
            connection.starttls(&self.tls, &self.own_name)?;
        }
        Ok(connection)
    }

    /// Leaves an error as it is if the server has spoken.
    fn with_advice(&self, port: u16, error: SmtpError) -> Error {
        let (host, reason) = (self.url.host_str().unwrap_or_default(), sentence(&error));
        if error.status().is_some() || reason.contains("certificate") {
            return error.into();
        }
        let advice = match (port, self.encryption) {
            (SUBMISSION_PORT, Encryption::FromTheStart) => {
                "This port expects STARTTLS: write smtp:// for smtps://".to_owned()
            }
            (SUBMISSIONS_PORT, Encryption::None | Encryption::StartTls) => {
                "This port expects TLS from the start: write smtps:// for smtp://".to_owned()
            }
            (SMTP_PORT | SUBMISSIONS_PORT, _) => {
                format!("Many providers close the ports 25 and 465: try smtp://USER:PASSWORD@{host}:587")
            }
            _ => "Check the address. If the provider closes the ports for mail, use a chat or ntfy".to_owned(),
        };
        Error::MailServerUnreachable(format!("no mail server greets at {host}:{port} ({reason}). {advice}"))
    }
}
