//! Sends alerts by webhook, ntfy and mail, and to chats.

mod chats;
mod mail;
mod smtp;

use std::collections::BTreeMap;

use serde_json::json;
use skep_model::admin::settings::{self, Setting, Settings};
use skep_model::text::plain;

use crate::{Error, boxed, http};

/// Size limit of a message to ntfy, which would turn a longer text into an attachment.
const NTFY_MAX_BYTES: usize = 4000;

#[derive(Clone, Copy)]
pub enum Channel {
    Webhook,
    Ntfy,
    Mail,
    Slack,
    Discord,
    Telegram,
    Teams,
}

/// A notification. `firing` has the alerts that have started and `resolved` those that have ended, each as a sentence
/// under the alert's key.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// Hostname of the manager that sends the notification.
    pub sender: String,
    pub firing: BTreeMap<String, String>,
    pub resolved: BTreeMap<String, String>,
    /// Sentences that are no alerts, such as that of a deploy.
    pub news: BTreeMap<String, String>,
    /// A URL of the dashboard or a command that shows the cause, under the same keys.
    pub links: BTreeMap<String, String>,
}

impl Message {
    /// Returns each sentence with its link, which may be empty.
    fn items(&self) -> Vec<(String, &str)> {
        let resolved = self.resolved.values().map(|text| (plain(&format!("Resolved: {text}")), ""));
        let linked = self
            .firing
            .iter()
            .chain(&self.news)
            .map(|(key, text)| (plain(text), self.links.get(key).map_or("", String::as_str)));
        linked.chain(resolved).collect()
    }

    fn lines(&self) -> Vec<String> {
        self.items().iter().map(|(text, link)| chats::with_link(text, link)).collect()
    }

    fn title(&self) -> String {
        let lines = self.items();
        let more = if lines.len() > 1 { format!(" (and {} more)", lines.len() - 1) } else { String::new() };
        format!("[skep {}] {:.80}{more}", plain(&self.sender), lines.first().map_or("", |(text, _)| text))
    }
}

impl Channel {
    pub fn configured(settings: &Settings) -> Vec<Self> {
        [Self::Webhook, Self::Ntfy, Self::Mail, Self::Slack, Self::Discord, Self::Telegram, Self::Teams]
            .into_iter()
            .filter(|channel| !settings.text(channel.setting()).is_empty())
            .collect()
    }

    pub fn setting(self) -> &'static Setting {
        match self {
            Self::Webhook => settings::ALERTS_WEBHOOK,
            Self::Ntfy => settings::ALERTS_NTFY,
            Self::Mail => settings::ALERTS_SMTP,
            Self::Slack => settings::ALERTS_SLACK,
            Self::Discord => settings::ALERTS_DISCORD,
            Self::Telegram => settings::ALERTS_TELEGRAM,
            Self::Teams => settings::ALERTS_TEAMS,
        }
    }

    #[boxed]
    pub async fn send(self, settings: &Settings, message: &Message) -> Result<(), Error> {
        let url = settings.text(self.setting());
        let post = || http::client(settings.text(settings::TRUSTED_CA)).map(|client| client.post(url));
        let title = message.title();
        let text = message.lines().join("\n");
        let request = match self {
            Self::Slack => post()?.json(&chats::slack(&message.sender, &message.items())),
            Self::Teams => post()?.json(&chats::teams(&message.sender, &message.items())),
            Self::Webhook if !chats::is_discord(url) => {
                // Slack and Mattermost show `text`.
                let Message { sender, firing, resolved, news, links } = message;
                post()?.json(&json!({ "text": chats::for_slack(&text), "sender": sender, "firing": firing, "resolved": resolved, "news": news, "links": links }))
            }
            // Without `wait`, Discord answers before it knows whether it takes the message.
            Self::Discord | Self::Webhook => {
                post()?.query(&[("wait", "true")]).json(&chats::discord(&message.sender, &message.items()))
            }
            Self::Telegram => {
                let (url, chat) = settings::telegram_call(url).unwrap_or_default();
                http::client(settings.text(settings::TRUSTED_CA))?.post(url).json(&chats::telegram(
                    &message.sender,
                    &message.items(),
                    chat,
                ))
            }
            Self::Ntfy => {
                let priority = if message.firing.is_empty() { "default" } else { "high" };
                let start = &text[..text.floor_char_boundary(NTFY_MAX_BYTES)];
                post()?.query(&[("title", &*title), ("priority", priority)]).body(start.to_owned())
            }
            Self::Mail => {
                let settings = settings.clone();
                let hostname = message.sender.clone();
                return skep_os::blocking(move || mail::send(&settings, &hostname, title, text)).await;
            }
        };
        http::send(request).await.map(drop)
    }
}

/// Calls the URL of the setting `alerts.heartbeat`.
#[boxed]
pub async fn heartbeat(settings: &Settings) -> Result<(), Error> {
    let client = http::client(settings.text(settings::TRUSTED_CA))?;
    let answer = http::send(client.get(settings.text(settings::ALERTS_HEARTBEAT))).await?;
    // Healthchecks answers "OK", and adds a reason if it has ignored the call.
    match answer.as_str().filter(|text| text.starts_with("OK (")) {
        Some(text) => Err(Error::Refused { status: reqwest::StatusCode::OK, reason: Some(plain(text)) }),
        None => Ok(()),
    }
}
