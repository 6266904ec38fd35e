//! Sends alerts by webhook, ntfy and mail.

use std::collections::BTreeMap;

use lettre::message::Mailboxes;
use lettre::message::header::ContentType;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{SmtpTransport, Transport};
use serde_json::json;
use skep_model::settings::{self, Setting, Settings};
use skep_model::text::plain;

use crate::{Error, boxed, http};

#[derive(Clone, Copy)]
pub enum Channel {
    Webhook,
    Ntfy,
    Mail,
}

/// Alerts that have started and ended: sentences by key.
pub struct Message {
    /// The hostname of the manager that sends it.
    pub sender: String,
    pub firing: BTreeMap<String, String>,
    pub resolved: BTreeMap<String, String>,
}

impl Message {
    fn lines(&self) -> Vec<String> {
        let resolved = self.resolved.values().map(|text| format!("Resolved: {text}"));
        self.firing.values().cloned().chain(resolved).map(|line| plain(&line)).collect()
    }

    fn title(&self) -> String {
        let lines = self.lines();
        let more = if lines.len() > 1 { format!(" (and {} more)", lines.len() - 1) } else { String::new() };
        format!("[skep {}] {:.80}{more}", plain(&self.sender), lines.first().map_or("", String::as_str))
    }
}

impl Channel {
    pub fn configured(settings: &Settings) -> Vec<Self> {
        [Self::Webhook, Self::Ntfy, Self::Mail]
            .into_iter()
            .filter(|it| !settings.text(it.setting()).is_empty())
            .collect()
    }

    pub fn setting(self) -> &'static Setting {
        match self {
            Self::Webhook => settings::ALERTS_WEBHOOK,
            Self::Ntfy => settings::ALERTS_NTFY,
            Self::Mail => settings::ALERTS_SMTP,
        }
    }

    #[boxed]
    pub async fn send(self, settings: &Settings, message: &Message) -> Result<(), Error> {
        let post =
            || http::client(settings.text(settings::TRUSTED_CA)).map(|it| it.post(settings.text(self.setting())));
        let (title, text) = (message.title(), message.lines().join("\n"));
        let request = match self {
            Self::Webhook => {
                // Slack and Mattermost show `text`, in which these three are markup.
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                let Message { sender, firing, resolved } = message;
                post()?.json(&json!({ "text": text, "sender": sender, "firing": firing, "resolved": resolved }))
            }
            Self::Ntfy => {
                let priority = if message.firing.is_empty() { "default" } else { "high" };
                // ntfy turns a longer text into an attachment.
                post()?
                    .query(&[("title", &*title), ("priority", priority)])
                    .body(text[..text.floor_char_boundary(4000)].to_owned())
            }
            Self::Mail => {
                let settings = settings.clone();
                return skep_os::blocking(move || mail(&settings, title, text)).await;
            }
        };
        http::send(request).await.map(drop)
    }
}

fn mail(settings: &Settings, subject: String, text: String) -> Result<(), Error> {
    let addresses =
        |setting| settings.text(setting).parse::<Mailboxes>().map_err(|error| format!("{}: {error}", setting.key));
    let (from, to) = (addresses(settings::ALERTS_MAIL_FROM)?, addresses(settings::ALERTS_MAIL_TO)?);
    let first = to.iter().next().ok_or("alerts.mail-to is not set")?;
    let head =
        lettre::Message::builder().from(from.iter().next().unwrap_or(first).clone()).subject(subject).message_id(None);
    let mail = to.into_iter().fold(head, |head, to| head.to(to)).header(ContentType::TEXT_PLAIN).body(text)?;

    let url: reqwest::Url = settings.text(settings::ALERTS_SMTP).parse()?;
    let roots = http::roots(settings.text(settings::TRUSTED_CA)).flat_map(|der| Certificate::from_der(der.to_vec()));
    let tls = TlsParameters::builder(url.host_str().unwrap_or_default().to_owned());
    let tls = roots.fold(tls, |tls, root| tls.add_root_certificate(root)).build()?;
    let tls = match url.scheme() {
        "smtps" => Tls::Wrapper(tls),
        _ if url.password().is_some() || url.query() == Some("tls=required") => Tls::Required(tls),
        _ => Tls::None,
    };
    SmtpTransport::from_url(url.as_str())?.tls(tls).timeout(Some(http::TIMEOUT)).build().send(&mail)?;
    Ok(())
}
