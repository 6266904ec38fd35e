//! Sends an alert by SMTP.

use std::fmt::Display;
use std::str::FromStr;

use lettre::address::Envelope;
use lettre::message::Mailboxes;
use lettre::message::header::ContentType;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{SmtpTransport, Transport};
use skep_model::settings::{self, Setting, Settings};

use crate::{Error, http};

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
    let mail = head.header(ContentType::TEXT_PLAIN).body(text)?;

    let transport = transport(settings, &url, own_name)?;
    let Err(refusal) = transport.send(&mail) else { return Ok(()) };
    if mail.envelope().to().len() == 1 || !may_concern_one_recipient(&refusal) {
        return Err(refusal.into());
    }
    // The library ends the transaction at the first refused recipient, so each now gets one of its own.
    let mut is_delivered = false;
    for recipient in mail.envelope().to() {
        let envelope = Envelope::new(mail.envelope().from().cloned(), vec![recipient.clone()])?;
        match transport.send_raw(&envelope, &mail.formatted()) {
            Ok(_) => is_delivered = true,
            Err(error) => tracing::warn!(%recipient, %error, "the mail server refused an alert for one recipient"),
        }
    }
    if is_delivered { Ok(()) } else { Err(refusal.into()) }
}

/// Whether RCPT can get this reply. Others are not repeated: wrong passwords in a row would lock the account.
fn may_concern_one_recipient(error: &lettre::transport::smtp::Error) -> bool {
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

fn transport(settings: &Settings, url: &reqwest::Url, own_name: String) -> Result<SmtpTransport, Error> {
    let roots = skep_outbound::tls::authorities(settings.text(settings::TRUSTED_CA))
        .flat_map(|der| Certificate::from_der(der.to_vec()));
    let tls = TlsParameters::builder(url.host_str().unwrap_or_default().to_owned());
    let tls = roots.fold(tls, |tls, root| tls.add_root_certificate(root)).build()?;
    let tls = match url.scheme() {
        "smtps" => Tls::Wrapper(tls),
        _ if url.password().is_some() || url.query() == Some("tls=required") => Tls::Required(tls),
        _ => Tls::None,
    };
    let builder = SmtpTransport::from_url(url.as_str())?.hello_name(ClientId::Domain(own_name));
    Ok(builder.tls(tls).timeout(Some(http::TIMEOUT)).build())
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
