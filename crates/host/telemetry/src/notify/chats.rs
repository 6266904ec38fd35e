//! Formats alerts for Slack, Discord, Telegram and Teams. An alert can quote text from users, so no text may turn into
//! markup or a mention.

use serde_json::{Value, json};

/// A sentence with a URL, a command or nothing.
type Item<'a> = (String, &'a str);

/// Limits of a message. The services count characters, of which a text has no more than bytes.
const SLACK_BYTES: usize = 4000;
const DISCORD_BYTES: usize = 2000;
const TELEGRAM_BYTES: usize = 4096;
/// Teams takes 28 KB, and a card's JSON adds to each sentence.
const TEAMS_ITEMS: usize = 10;

fn is_url(link: &str) -> bool {
    link.starts_with("https://")
}

pub(super) fn with_link(text: &str, link: &str) -> String {
    match link {
        "" => text.to_owned(),
        _ if is_url(link) => format!("{text} {link}"),
        _ => format!("{text} See `{link}`."),
    }
}

pub(super) fn for_slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Whether a URL is that of a Discord webhook, which refuses the general body.
pub(super) fn is_discord(url: &str) -> bool {
    ["https://discord.com/api/webhooks/", "https://discordapp.com/api/webhooks/"]
        .iter()
        .any(|start| url.starts_with(start))
        && !url.contains("/slack")
}

/// Joins as many lines as fit, and counts the rest.
fn joined(sender: &str, items: &[Item<'_>], limit: usize, escape: fn(&str) -> String) -> String {
    /// Room for the line that counts the rest.
    const RESERVE: usize = 50;
    let mut message = format!("skep on {}:", escape(sender));
    for (shown, (text, link)) in items.iter().enumerate() {
        let text = escape(text);
        let line = with_link(&text[..text.floor_char_boundary(limit / 2)], link);
        if message.len() + line.len() + RESERVE > limit {
            return format!("{message}\n{}", more(items.len() - shown));
        }
        message = format!("{message}\n{line}");
    }
    message
}

fn more(count: usize) -> String {
    format!("And {count} more: see skep alert ls.")
}

pub(super) fn slack(sender: &str, items: &[Item<'_>]) -> Value {
    json!({ "text": joined(sender, items, SLACK_BYTES, for_slack), "mrkdwn": false, "unfurl_links": false })
}

pub(super) fn discord(sender: &str, items: &[Item<'_>]) -> Value {
    const SUPPRESS_EMBEDS: u8 = 1 << 2;
    let escape = |text: &str| {
        text.chars()
            .flat_map(|letter| "\\*_~`|[]<>#".contains(letter).then_some('\\').into_iter().chain([letter]))
            .collect()
    };
    json!({ "content": joined(sender, items, DISCORD_BYTES, escape), "allowed_mentions": { "parse": [] }, "flags": SUPPRESS_EMBEDS })
}

/// Without `parse_mode`, the text has no markup. A public channel is named with `@`.
pub(super) fn telegram(sender: &str, items: &[Item<'_>], chat: &str) -> Value {
    let chat = chat.parse::<i64>().map_or_else(|_| json!(format!("@{}", chat.trim_start_matches('@'))), Value::from);
    let text = joined(sender, items, TELEGRAM_BYTES, str::to_owned);
    json!({ "chat_id": chat, "text": text, "link_preview_options": { "is_disabled": true } })
}

/// Returns an Adaptive Card, the only form that workflows take. Unlike a `TextBlock`, a `TextRun` has no Markdown.
pub(super) fn teams(sender: &str, items: &[Item<'_>]) -> Value {
    let block = |text: String| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text }] });
    let mut body = vec![block(format!("skep on {sender}:"))];
    for (text, link) in items.iter().take(TEAMS_ITEMS) {
        if is_url(link) {
            let button = json!({ "type": "Action.OpenUrl", "title": "Open in the dashboard", "url": link });
            body.extend([block(text.clone()), json!({ "type": "ActionSet", "actions": [button] })]);
        } else {
            body.push(block(with_link(text, link)));
        }
    }
    if items.len() > TEAMS_ITEMS {
        body.push(block(more(items.len() - TEAMS_ITEMS)));
    }
    let card = json!({ "$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2", "body": body });
    let attachment =
        json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card });
    json!({ "type": "message", "attachments": [attachment] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_outage_fits_each_chat_and_mentions_nobody() {
        let items =
            vec![(format!("<!channel> [x](y) {}", "\u{1f41d}".repeat(480)), "https://swarm.test/#/services/a"); 90];
        let text = |body: Value, field: &str| body[field].as_str().unwrap().to_owned();
        let (slack, discord) = (text(slack("n", &items), "text"), text(discord("n", &items), "content"));
        assert!(slack.contains("&lt;!channel&gt;") && discord.contains(r"\[x\](y)"));
        for (text, limit) in [
            (slack, 4000),
            (discord, 2000),
            (text(telegram("n", &items, "1"), "text"), 4096),
            (teams("n", &items).to_string(), 28_000),
        ] {
            assert!(text.len() <= limit && text.contains("/#/services/a") && text.contains(" more: "), "{text}");
        }
    }
}
