//! Writes an alert as a mail, and sends it to each recipient.

use std::fmt::Display;
use std::str::FromStr;

use lettre::address::Envelope;
use lettre::message::Mailboxes;
use lettre::message::header::{ContentType, MIME_VERSION_1_0};
use skep_model::admin::settings::{self, Setting, Settings};

use super::smtp::Server;
use crate::Error;

fn parse<T: FromStr<Err: Display>>(settings: &Settings, setting: &'static Setting) -> Result<T, Error> {
    let invalid = |error: T::Err| Error::InvalidSetting { key: setting.key, reason: error.to_string() };
    settings.text(setting).parse().map_err(invalid)
}

/// Succeeds if at least one recipient gets the mail: a repetition would send it to that one again.
pub(super) fn send(settings: &Settings, hostname: &str, subject: String, text: String) -> Result<(), Error> {
    let from: Mailboxes = parse(settings, settings::ALERTS_MAIL_FROM)?;
    let recipients: Mailboxes = parse(settings, settings::ALERTS_MAIL_TO)?;
    let first_recipient = recipients.iter().next().ok_or(Error::NoRecipient)?;
    let sender = from.iter().next().unwrap_or(first_recipient).clone();
    let url: reqwest::Url = parse(settings, settings::ALERTS_SMTP)?;
    let own_name = match url.path().trim_matches('/') {
        "" => qualified(hostname, sender.email.domain()),
        chosen => chosen.to_owned(),
    };
    let id = format!("<{:032x}@{own_name}>", rand::random::<u128>());
    let head = lettre::Message::builder().from(sender).subject(subject).message_id(Some(id));
    let head = recipients.into_iter().fold(head, |head, recipient| head.to(recipient));
    let mail = head.header(MIME_VERSION_1_0).header(ContentType::TEXT_PLAIN).body(text)?;

    let server = Server::new(settings, url, own_name)?;
    let Err(refusal) = server.send(mail.envelope(), &mail.formatted()) else { return Ok(()) };
    if mail.envelope().to().len() == 1 || !may_concern_one_recipient(&refusal) {
        return Err(refusal);
    }
    // The library ends the transaction at the first refused recipient, so each now gets one of its own.
    let mut is_delivered = false;
    for recipient in mail.envelope().to() {
        let envelope = Envelope::new(mail.envelope().from().cloned(), vec![recipient.clone()])?;
        match server.send(&envelope, &mail.formatted()) {
            Ok(()) => is_delivered = true,
            Err(error) => tracing::warn!(%recipient, %error, "the mail server refused an alert for one recipient"),
        }
    }
    if is_delivered { Ok(()) } else { Err(refusal) }
}

/// Whether RCPT can get this reply. Others are not repeated: wrong passwords in a row would lock the account.
fn may_concern_one_recipient(error: &Error) -> bool {
    let Error::Smtp(error) = error else { return false };
    error.status().is_some_and(|code| matches!(u16::from(code), 450..=453 | 501 | 504 | 550..=556))
}

/// Returns the host's name with a domain, without which many servers refuse the greeting.
fn qualified(hostname: &str, sender_domain: &str) -> String {
    let name = hostname.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.', "-");
    match name.trim_matches(['.', '-']) {
        "" => sender_domain.to_owned(),
        name if name.contains('.') => name.to_owned(),
        name => format!("{name}.{sender_domain}"),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use super::*;

    /// Sends to a server on loopback that refuses recipients named `gone`. Returns the lines that it has accepted.
    fn deliver(hostname: &str, path: &str, recipients: &str) -> Result<Vec<String>, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("smtp://{}{path}", listener.local_addr().unwrap());
        let (accept, accepted) = mpsc::channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut lines = Vec::new();
                let mut reply = "220 ready\r\n";
                let mut input = BufReader::new(stream.try_clone().unwrap()).lines();
                while let (Ok(()), Some(Ok(line))) = (stream.write_all(reply.as_bytes()), input.next()) {
                    reply = match line.as_str() {
                        "." => {
                            accept.send(std::mem::take(&mut lines)).unwrap();
                            "250 queued\r\n"
                        }
                        "DATA" => "354 go on\r\n",
                        _ if lines.iter().any(|earlier| earlier == "DATA") => "",
                        _ if line.starts_with("RCPT TO:<gone") => "550 no such user\r\n",
                        _ => "250 ok\r\n",
                    };
                    lines.push(line);
                }
            }
        });
        let settings = serde_json::json!({ "alerts.smtp": url, "alerts.mail-to": recipients });
        send(&serde_json::from_value(settings).unwrap(), hostname, "subject".into(), "text".into())?;
        Ok(accepted.try_iter().flatten().collect())
    }

    #[test]
    fn the_greeting_and_the_message_id_have_the_hosts_full_name() {
        for (hostname, path, name) in
            [("a.dc.test", "", "a.dc.test"), ("node_1", "", "node-1.corp.test"), ("a", "/b.test", "b.test")]
        {
            let lines = deliver(hostname, path, "ada@corp.test").unwrap();
            assert_eq!(lines[0], format!("EHLO {name}"));
            assert!(lines.iter().any(|line| line == "MIME-Version: 1.0"));
            assert!(lines.iter().any(|line| line.starts_with("Message-ID: <") && line.ends_with(&format!("@{name}>"))));
        }
    }

    #[test]
    fn a_refused_recipient_does_not_stop_the_mail_for_the_others() {
        let mut lines = deliver("a", "", "ada@corp.test, gone@corp.test, bob@corp.test").unwrap();
        lines.retain(|line| line.starts_with("RCPT"));
        assert_eq!(lines, ["RCPT TO:<ada@corp.test>", "RCPT TO:<bob@corp.test>"]);
        let error = deliver("a", "", "gone@corp.test, gone2@corp.test").unwrap_err();
        assert!(error.to_string().contains("no such user"), "{error}");
    }
}
