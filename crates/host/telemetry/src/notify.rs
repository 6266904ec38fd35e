//! Sends alerts by webhook, ntfy and mail.

mod mail;

use std::collections::BTreeMap;

use serde_json::json;
use skep_model::settings::{self, Setting, Settings};
use skep_model::text::plain;

use crate::{Error, boxed, http};

/// Size limit of a message to ntfy, which would turn a longer text into an attachment.
const NTFY_MAX_BYTES: usize = 4000;

#[derive(Clone, Copy)]
pub enum Channel {
    Webhook,
    Ntfy,
    Mail,
}

/// A notification. `firing` has the alerts that have started and `resolved` those that have ended, each as a sentence
/// under the alert's key.
pub struct Message {
    /// Hostname of the manager that sends the notification.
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
            .filter(|channel| !settings.text(channel.setting()).is_empty())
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
        let url = settings.text(self.setting());
        let post = || http::client(settings.text(settings::TRUSTED_CA)).map(|client| client.post(url));
        let title = message.title();
        let text = message.lines().join("\n");
        let request = match self {
            Self::Webhook => {
                // Slack and Mattermost show `text`, in which these three are markup.
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                let Message { sender, firing, resolved } = message;
                post()?.json(&json!({ "text": text, "sender": sender, "firing": firing, "resolved": resolved }))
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
