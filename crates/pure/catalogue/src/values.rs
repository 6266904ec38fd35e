//! Expands `${…}` in the texts of `template.toml`: the template's variables, its environment, and the helpers.
//!
//! Each variable is expanded once, so all its uses get the same secret. Nothing comes from the user's shell.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::Config;
use crate::generator::Generator;
use crate::{Result, limits};

/// The domain in a project whose user has not named one.
pub(crate) const STAND_IN_DOMAIN: &str = "example.com";
/// The value of a required variable while the user has not given one. It is valid as a text, a number and a port.
pub(crate) const STAND_IN_VALUE: &str = "1";
/// Shorter values, such as a port or the answer `host`, are not masked. They would match words of the message itself.
const MIN_MASKED_BYTES: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Section {
    Variables,
    Env,
}

/// The kind of a text, which decides what an unknown `${NAME}` in it means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The name is one of the environment, or else the user is asked for it.
    Value,
    /// The name belongs to the file's own language, such as a shell's, and stays.
    File,
}

type Key<'a> = (Section, &'a str);

pub(crate) struct Values<'a> {
    domain: &'a str,
    generator: &'a Generator<'a>,
    written: BTreeMap<Key<'a>, &'a str>,
    expanded: BTreeMap<Key<'a>, String>,
    /// The variables that are being expanded. A variable does not see itself.
    open: Vec<Key<'a>>,
    secrets: Vec<String>,
    /// The user's answers, which are masked like the secrets.
    answers: &'a BTreeMap<String, String>,
    /// The names that the template uses without a default, and defines nowhere.
    pub(crate) undefined: BTreeSet<&'a str>,
    bytes: usize,
    /// A variable has got the user's domain, so further variables get names below it.
    is_domain_taken: bool,
    pub(crate) uses_domain: bool,
}

impl<'a> Values<'a> {
    pub(crate) fn new(
        config: &'a Config,
        domain: &'a str,
        answers: &'a BTreeMap<String, String>,
        generator: &'a Generator<'a>,
    ) -> Self {
        let variables =
            config.variables.iter().map(|(name, text)| ((Section::Variables, name.as_str()), text.as_str()));
        let env = config.env.iter().filter_map(|line| line.variable()).map(|(name, text)| ((Section::Env, name), text));
        Self {
            domain,
            generator,
            written: variables.chain(env).collect(),
            expanded: BTreeMap::new(),
            open: Vec::new(),
            secrets: Vec::new(),
            answers,
            undefined: BTreeSet::new(),
            bytes: 0,
            is_domain_taken: false,
            uses_domain: false,
        }
    }

    pub(crate) fn expand(&mut self, text: &'a str, place: Place) -> Result<String> {
        let mut result = String::new();
        for piece in text.split_inclusive('}') {
            let length = result.len();
            if let Some((before, expression)) = piece.strip_suffix('}').and_then(|piece| piece.rsplit_once("${"))
                && let Some(value) = self.evaluate(expression, place)?
            {
                result.extend([before, &value]);
            } else {
                result += piece;
            }
            self.bytes += result.len() - length;
            if self.bytes > limits::EXPANDED_BYTES {
                return Err(format!("its variables expand to more than {} MiB", limits::EXPANDED_BYTES >> 20));
            }
        }
        Ok(result)
    }

    /// Returns the value of a variable, or `None` if the section has no such variable.
    pub(crate) fn get(&mut self, section: Section, name: &'a str) -> Result<Option<String>> {
        let key = (section, name);
        if let Some(value) = self.expanded.get(&key) {
            return Ok(Some(value.clone()));
        }
        let Some(text) = self.written.get(&key).copied().filter(|_| !self.open.contains(&key)) else { return Ok(None) };
        if self.open.len() >= limits::NESTING {
            return Err(format!("its variables are nested more than {} levels deep", limits::NESTING));
        }
        self.open.push(key);
        // If the whole text is a helper, as in `key = "${password}"`, the helper generates a new value. It does so even
        // if the template also has a variable called `password`.
        let own = match text.strip_prefix("${").and_then(|text| text.strip_suffix('}')) {
            Some("domain") if section == Section::Variables => Some(self.next_domain(name)),
            Some(helper) if section == Section::Variables && !helper.contains('}') => self.generate(helper)?,
            _ => None,
        };
        let value = own.map_or_else(|| self.expand(text, Place::Value), Ok)?;
        self.open.pop();
        self.expanded.insert(key, value.clone());
        Ok(Some(value))
    }

    pub(crate) fn has_secret(&self, text: &str) -> bool {
        self.secrets.iter().any(|secret| text.contains(secret))
    }

    pub(crate) fn without_secrets(&self, text: &str) -> String {
        let masked = self.answers.values().chain(&self.secrets).filter(|secret| secret.len() >= MIN_MASKED_BYTES);
        masked.fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
    }

    fn evaluate(&mut self, expression: &'a str, place: Place) -> Result<Option<String>> {
        if let Some(value) = self.get(Section::Variables, expression)? {
            return Ok(Some(value));
        }
        let generated = self.generate(expression)?;
        if generated.is_some() || place == Place::File {
            return Ok(generated);
        }
        let (name, default) = expression.split_once(":-").unwrap_or((expression, ""));
        if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_') {
            return Ok(None);
        }
        // A variable that names itself, as in `KEY=${KEY}`, is an optional setting.
        let is_defined = [Section::Variables, Section::Env].iter().any(|it| self.written.contains_key(&(*it, name)));
        if !is_defined && name == expression {
            self.undefined.insert(name);
            let answer = self.answers.get(name).filter(|answer| !answer.is_empty());
            return Ok(Some(answer.map_or(STAND_IN_VALUE, String::as_str).to_owned()));
        }
        Ok(Some(self.get(Section::Env, name)?.filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned())))
    }

    /// Returns the value of a helper, or `None` if there is no such helper.
    fn generate(&mut self, expression: &'a str) -> Result<Option<String>> {
        let (helper, argument) = expression.split_once(':').map_or((expression, None), |(it, rest)| (it, Some(rest)));
        let secret = match (self.generator.secret(helper, argument)?, helper, argument) {
            (Some(secret), ..) => secret,
            (None, "jwt", _) => self.token(argument)?,
            (None, "domain", None) => {
                self.uses_domain = true;
                return Ok(Some(self.domain.to_owned()));
            }
            // Dokploy invents an address, which may be a stranger's. The application would send its mails there.
            (None, "email", None) => return Ok(Some(format!("admin@{}", self.domain))),
            (None, ..) => return self.generator.public(helper, argument),
        };
        if self.secrets.len() >= limits::ITEMS {
            return Err(format!("it generates more than {} secrets", limits::ITEMS));
        }
        self.secrets.push(secret.clone());
        Ok(Some(secret))
    }

    /// The arguments of `${jwt:KEY:PAYLOAD}` are names of variables, or else the texts themselves.
    fn token(&mut self, arguments: Option<&'a str>) -> Result<String> {
        let mut texts = Vec::new();
        for name in arguments.into_iter().flat_map(|arguments| arguments.split(':')).take(2) {
            texts.push(self.get(Section::Variables, name)?.unwrap_or_else(|| name.to_owned()));
        }
        let mut texts = texts.into_iter();
        self.generator.token(texts.next(), texts.next())
    }

    /// The first variable gets the user's domain. A later one such as `api_domain` gets `api.DOMAIN`.
    fn next_domain(&mut self, variable: &str) -> String {
        self.uses_domain = true;
        if !std::mem::replace(&mut self.is_domain_taken, true) {
            return self.domain.to_owned();
        }
        format!("{}.{}", host_label(variable), self.domain)
    }
}

/// Returns the name of a variable or a service as one part of a host name.
pub(crate) fn host_label(name: &str) -> String {
    let name = format!("{:.50}", name.to_ascii_lowercase());
    let words = name.split(|letter: char| !letter.is_ascii_alphanumeric());
    let label = Vec::from_iter(words.filter(|word| !["", "domain", "host", "url"].contains(word))).join("-");
    if label.is_empty() { "app".to_owned() } else { label }
}
