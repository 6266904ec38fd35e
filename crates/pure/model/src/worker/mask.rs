//! Hides a task's secrets in the program output that skep quotes, such as the output of a health check.
//!
//! The module hides a secret's whole value, each line of the value, and the passwords inside the value. It cannot
//! recognise a secret that a program has encoded.

use std::collections::BTreeSet;

use crate::services::task::{TaskSpec, TaskStatus};
use crate::worker::assignment::AssignmentSet;

pub const HIDDEN: &str = "***";
/// A shorter text would be found everywhere.
const MIN_BYTES: usize = 4;
/// A secret below this length counts only as a whole word. A part of a longer one counts from this length.
const DISTINCT_BYTES: usize = 8;
/// A secret may be a file of thousands of lines, and each costs a search.
const MAX_LINES: usize = 200;
/// Parts of the names whose values are secret, as in `password=…`.
const SECRET_NAMES: [&str; 8] = ["pass", "passwd", "password", "passphrase", "pwd", "secret", "token", "key"];
/// A word with digits and letters of both cases counts as a key from this length.
const KEY_BYTES: usize = 20;

/// Returns the password or key in a plain variable, such as `DB_PASSWORD=x` from `.env`. This is a guess.
pub fn secret_in_variable(variable: &str) -> Option<&str> {
    let (name, value) = variable.split_once('=')?;
    if value.contains("://") {
        return passwords_in_urls(value).next();
    }
    let is_setting = value.starts_with('/') || ["true", "false"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let kinds = [char::is_ascii_digit, char::is_ascii_lowercase, char::is_ascii_uppercase];
    let is_random = value.len() >= KEY_BYTES
        && !value.contains([' ', '/'])
        && kinds.iter().all(|is_of_kind| value.chars().any(|letter| is_of_kind(&letter)));
    (value.len() >= MIN_BYTES && !is_setting && (has_secret_name(name) || is_random)).then_some(value)
}

/// Whether a variable's name is usual for a password or key. This is a guess.
pub fn has_secret_name(name: &str) -> bool {
    name.to_lowercase().split(['_', '-', '.']).any(|word| SECRET_NAMES.iter().any(|end| word.ends_with(end)))
}

#[derive(Default)]
pub struct Mask {
    /// The longest come first, so that no part of one is left.
    secrets: Vec<String>,
}

impl Mask {
    /// `public` has texts that everybody can read, such as the image's name. To hide `postgres` in those would tell
    /// that it is the password.
    pub fn new<'a>(values: impl IntoIterator<Item = &'a [u8]>, public: &[&str]) -> Self {
        let mut found = BTreeSet::new();
        for value in values {
            for line in String::from_utf8_lossy(value).lines().take(MAX_LINES).map(str::trim) {
                let passwords = passwords_in_urls(line).chain(named_values(line));
                found.extend(passwords.flat_map(|text| [text.to_owned(), percent_decoded(text)]));
                found.insert(line.to_owned());
            }
        }
        found.retain(|text| text.len() >= MIN_BYTES && !public.iter().any(|known| known.contains(text.as_str())));
        let mut secrets = Vec::from_iter(found);
        secrets.sort_by_key(|text| std::cmp::Reverse(text.len()));
        Self { secrets }
    }

    /// Also hides the password of every URL, because plain variables have some, too.
    pub fn apply(&self, text: &mut String) {
        for secret in &self.secrets {
            *text = without(text, secret);
        }
        for password in Vec::from_iter(passwords_in_urls(text).map(|password| format!(":{password}@"))) {
            *text = text.replace(&password, &format!(":{HIDDEN}@"));
        }
    }
}

impl TaskSpec {
    pub fn secrets_in_variables(&self) -> impl Iterator<Item = &[u8]> {
        let variables = self.containers().flat_map(|container| &container.env);
        variables.filter_map(|variable| secret_in_variable(variable)).map(str::as_bytes)
    }
}

impl AssignmentSet {
    /// Returns the mask for all secrets that a host has.
    pub fn mask(&self) -> Mask {
        let of_pods = self.data_sets.iter().filter(|(key, _)| key.starts_with("secrets/"));
        let of_pods = of_pods.flat_map(|(_, set)| set.entries.values());
        let secrets = self.secrets.values().map(|secret| &secret.data).chain(of_pods).map(|value| &value.0[..]);
        Mask::new(secrets.chain(self.tasks.values().flat_map(|task| task.spec.secrets_in_variables())), &[])
    }
}

impl TaskStatus {
    /// Returns the texts that may quote a program of the task.
    pub fn quoting_texts(&mut self) -> Vec<&mut String> {
        let mut texts = vec![&mut self.error];
        texts.extend(self.check.as_mut().map(|check| &mut check.output));
        if let Some(pod) = &mut self.pod {
            texts.extend(pod.failures.as_mut().map(|failures| &mut failures.last));
            for report in &mut pod.containers {
                texts.push(&mut report.reason);
                texts.extend(report.last_end.iter_mut().flat_map(|end| [&mut end.cause, &mut end.message]));
            }
        }
        texts.retain(|text| !text.is_empty());
        texts
    }
}

fn without(text: &str, secret: &str) -> String {
    let is_in_word = |at: usize| {
        let neighbours = [text[..at].chars().next_back(), text[at + secret.len()..].chars().next()];
        secret.len() < DISTINCT_BYTES && neighbours.into_iter().flatten().any(char::is_alphanumeric)
    };
    let (mut masked, mut copied) = (String::new(), 0);
    for (at, _) in text.match_indices(secret).filter(|(at, _)| !is_in_word(*at)) {
        masked.extend([&text[copied..at], HIDDEN]);
        copied = at + secret.len();
    }
    masked.push_str(&text[copied..]);
    without_cut_ends(masked, secret)
}

/// A quotation is cut to its limit, perhaps inside a secret. It is the whole text, or follows a colon.
fn without_cut_ends(mut text: String, secret: &str) -> String {
    let lengths = || (DISTINCT_BYTES..secret.len().min(text.len() + 1)).rev();
    let beginning = lengths().filter_map(|length| secret.get(..length)).find(|part| text.ends_with(part));
    let starts = Vec::from_iter([0].into_iter().chain(text.match_indices(": ").map(|(at, colon)| at + colon.len())));
    let end = lengths().filter_map(|length| secret.get(secret.len() - length..)).find_map(|part| {
        starts.iter().find(|start| text[**start..].starts_with(part)).map(|start| *start..start + part.len())
    });
    let beginning = beginning.map(|part| text.len() - part.len());
    if let Some(start) = beginning.filter(|start| end.as_ref().is_none_or(|end| end.end <= *start)) {
        text.replace_range(start.., HIDDEN);
    }
    if let Some(end) = end {
        text.replace_range(end, HIDDEN);
    }
    text
}

fn passwords_in_urls(text: &str) -> impl Iterator<Item = &str> {
    text.split("://").skip(1).filter_map(|rest| {
        let authority = rest.split(|letter: char| letter.is_whitespace() || "/\"'".contains(letter)).next()?;
        Some(authority.rsplit_once('@')?.0.split_once(':')?.1).filter(|password| !password.is_empty())
    })
}

/// Returns the values of `PASSWORD=x`, `"token": "x"` and the like.
fn named_values(line: &str) -> impl Iterator<Item = &str> {
    let words = Vec::from_iter(line.split(|letter: char| letter.is_whitespace() || "=:&;,?\"'{}".contains(letter)));
    let words = Vec::from_iter(words.into_iter().filter(|word| !word.is_empty()));
    let is_name = |word: &str| SECRET_NAMES.iter().any(|name| word.to_lowercase().contains(name));
    let has_pairs = line.contains(['=', ':']) && !line.starts_with("-----");
    let values = words.windows(2).filter(|pair| has_pairs && is_name(pair[0])).map(|pair| pair[1]);
    Vec::from_iter(values).into_iter()
}

fn percent_decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part[2..].bytes())),
            None => bytes.extend([b'%'].into_iter().chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_variable_is_secret_by_its_name_or_its_looks() {
        for variable in ["DB_PASSWORD=word", "PGPASSWORD=word", "SECRET_KEY_BASE=word", "URL=redis://:word@cache"] {
            assert_eq!(secret_in_variable(variable), Some("word"), "{variable}");
        }
        assert_eq!(secret_in_variable("STRIPE=sk_live_51Habcdefgh123"), Some("sk_live_51Habcdefgh123"));
        let settings = "DB_HOST=postgres KEYCLOAK_HOST=auth.test PASSWORD_FILE=/run/secrets/db TOKEN_URL=https://auth.test \
            ALLOW_EMPTY_PASSWORD=True RELEASE=shop-production-2024-v2";
        assert_eq!(settings.split_whitespace().find(|variable| secret_in_variable(variable).is_some()), None);
    }

    #[test]
    fn a_secret_is_hidden_whole_in_parts_and_where_the_quotation_is_cut() {
        let secrets = [
            "postgres://app:hunter%402000@db/app",
            "0123456789abcdef\n",
            "line-one-of-a-key\nline-two-of-a-key",
            "host=db password=swordfish",
            r#"{"user": "ada", "api_token": "t0ken"}"#,
            "test",
            "mariadb",
        ];
        let mask = Mask::new(secrets.map(str::as_bytes), &["mariadb:11"]);
        let cases = [
            ("not an http url: postgres://app:hunter%402000@db/app", "not an http url: ***"),
            ("wrong password hunter@2000 for app", "wrong password *** for app"),
            ("key=0123456789abcdef.", "key=***."),
            ("line-one-of-a-key line-two-of-a-key", "*** ***"),
            ("swordfish and t0ken are wrong for ada", "*** and *** are wrong for ada"),
            ("test is not the latest", "*** is not the latest"),
            ("exit code 1: got 0123456789", "exit code 1: got ***"),
            ("exit code 1: 6789abcdef is wrong", "exit code 1: *** is wrong"),
            (
                "redis://:plain@cache:6379 is down, as http://web:80/a@b",
                "redis://:***@cache:6379 is down, as http://web:80/a@b",
            ),
            ("No such image: mariadb:11 für ähnliche", "No such image: mariadb:11 für ähnliche"),
        ];
        for (quoted, expected) in cases {
            let mut text = quoted.to_owned();
            mask.apply(&mut text);
            assert_eq!(text, expected);
        }
    }
}
