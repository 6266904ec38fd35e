//! Previews: disposable copies of a stack, one for each git branch (ADR 0052).
//!
//! Previews are recognised by their names. If the stack `shop` has [`PreviewRules`], every stack named `shop--NAME` is
//! a preview of `shop`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ServiceId;
use crate::containers::secret::SecretBytes;
use crate::error::{Invalid, invalid};
use crate::time::duration_within;

/// This name stands for all previews of a stack, in roles and for the variables that they begin with.
pub const ALL: &str = "all";
const SEPARATOR: &str = "--";
const MAX_NAME_BYTES: usize = 24;
/// Limit of the name of a stack with previews. Their services and secrets need room after it.
pub const MAX_STACK_BYTES: usize = 20;
const MAX_DOMAIN_BYTES: usize = 180;
const MAX_PATTERNS: usize = 20;
pub const MAX_BRANCH_BYTES: usize = 255;
const LIMITS: RangeInclusive<usize> = 1..=50;
const IDLE_TIMES: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_hours(24);

/// The resource has the name of the production stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewRules {
    /// A preview is served at `NAME.DOMAIN`.
    pub domain: String,
    /// Patterns in which `*` stands for any text.
    pub branches: Vec<String>,
    pub limit: usize,
    pub sleep_after: Option<Duration>,
    pub copies_backup: bool,
    /// Random bytes from which the previews' secrets are derived.
    pub seed: SecretBytes,
}

/// The matching branches that have no preview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOutBranches {
    /// Those whose preview a user has removed, each with its commit at that time.
    pub dismissed: BTreeMap<String, String>,
    /// The first of the others, each with the reason.
    pub waiting: BTreeMap<String, String>,
}

/// The resource has the name of the preview's stack. It comes before that stack, and goes after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// Empty for one of `skep deploy --preview`.
    pub branch: String,
    pub is_removed: bool,
    /// Set for a sealed copy: the stack that it is a copy of. Such a copy needs no [`PreviewRules`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_copy_of: Option<String>,
}

/// The status of a [`Preview`]: the services that were last stopped because it was idle, and not by a user.
pub type Sleepers = BTreeSet<ServiceId>;

/// All that the load of a Compose project must know about its preview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreviewIdentity {
    pub name: String,
    pub host: String,
    /// Empty on a client.
    #[serde(skip)]
    pub seed: SecretBytes,
}

/// The rules as a user writes them. In a request, null keeps the present value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct PreviewSettings {
    pub domain: Option<String>,
    pub branches: Option<Vec<String>>,
    pub limit: Option<usize>,
    /// A duration such as `30m`, or `never`.
    pub sleep_after: Option<String>,
    pub from_backup: Option<bool>,
}

impl PreviewRules {
    /// The rules of every sealed copy: it has no domain, never sleeps, and begins with production's data.
    pub fn of_sealed_copies() -> &'static Self {
        static RULES: LazyLock<PreviewRules> = LazyLock::new(|| PreviewRules {
            sleep_after: None,
            copies_backup: true,
            ..PreviewRules::new(SecretBytes::default())
        });
        &RULES
    }

    pub fn new(seed: SecretBytes) -> Self {
        let sleep_after = Some(Duration::from_mins(30));
        Self { domain: String::new(), branches: Vec::new(), limit: 5, sleep_after, copies_backup: false, seed }
    }

    pub fn with(mut self, settings: PreviewSettings) -> Result<Self, Invalid> {
        self.domain = settings.domain.unwrap_or(self.domain).trim_start_matches("*.").to_ascii_lowercase();
        self.branches = settings.branches.unwrap_or(self.branches);
        self.branches.retain(|pattern| !pattern.is_empty());
        self.limit = settings.limit.unwrap_or(self.limit);
        self.copies_backup = settings.from_backup.unwrap_or(self.copies_backup);
        if let Some(text) = settings.sleep_after {
            self.sleep_after = duration_within(&text, IDLE_TIMES);
            if self.sleep_after.is_none() && text != "never" {
                return invalid("invalid time until a preview sleeps: use 5s to 24h, or never");
            }
        }
        let is_label =
            |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if self.domain.len() > MAX_DOMAIN_BYTES || !self.domain.split('.').all(is_label) {
            return invalid("previews need a domain of their own, such as --domain preview.example.com");
        }
        let is_pattern = |text: &String| text.len() <= MAX_BRANCH_BYTES && !text.contains(['?', '[', '^', '{', ' ']);
        if self.branches.len() > MAX_PATTERNS || !self.branches.iter().all(is_pattern) {
            return invalid(format!("give up to {MAX_PATTERNS} patterns such as 'feature/*'; only * is special"));
        }
        if !LIMITS.contains(&self.limit) {
            return invalid(format!("the limit of previews is from 1 to {}", LIMITS.end()));
        }
        Ok(self)
    }

    pub fn settings(&self) -> PreviewSettings {
        let sleep_after = match self.sleep_after.map(|time| time.as_secs()) {
            None => "never".to_owned(),
            Some(seconds) if seconds % 60 == 0 => format!("{}m", seconds / 60),
            Some(seconds) => format!("{seconds}s"),
        };
        PreviewSettings {
            domain: Some(self.domain.clone()),
            branches: Some(self.branches.clone()),
            limit: Some(self.limit),
            sleep_after: Some(sleep_after),
            from_backup: Some(self.copies_backup),
        }
    }

    pub fn wants(&self, branch: &str) -> bool {
        branch.len() <= MAX_BRANCH_BYTES && self.branches.iter().any(|pattern| matches(pattern, branch))
    }
}

impl PreviewIdentity {
    /// Returns a password that stays the same for this preview and secret.
    pub fn generated_secret(&self, key: &str) -> String {
        let digest = Sha256::new().chain_update(&self.seed.0).chain_update(format!("{}/{key}", self.name)).finalize();
        hex::encode(&digest[..16])
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let inner = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    inner.and_then(|inner| middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

/// Turns a branch's name into one that fits a domain and a stack. Such a name stays as it is.
pub fn name_of(branch: &str) -> String {
    let words = branch.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = Vec::from_iter(words).join("-").to_ascii_lowercase();
    if (1..=MAX_NAME_BYTES).contains(&name.len()) {
        return name;
    }
    let hash = hex::encode(&Sha256::digest(branch)[..3]);
    name_of(&format!("{name:.room$}-{hash}", room = MAX_NAME_BYTES - hash.len() - 1))
}

pub fn stack_name(production: &str, branch: &str) -> String {
    format!("{production}{SEPARATOR}{}", name_of(branch))
}

/// Returns the production stack and the preview's name, if the stack's name has that form.
pub fn split(stack: &str) -> Option<(&str, &str)> {
    stack.rsplit_once(SEPARATOR).filter(|(_, name)| name_of(name) == *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_branch_gets_a_short_name_that_leads_back_to_its_stack() {
        assert_eq!(stack_name("shop", "Feature/new--cart_"), "shop--feature-new-cart");
        let branches = ["dependabot/cargo/serde-1.0.200", "dependabot/cargo/serde-1.0.201", "ü", "ö"];
        assert_eq!(BTreeSet::from(branches.map(name_of)).len(), branches.len());
        for branch in branches {
            assert_eq!(split(&stack_name("a--b", branch)), Some(("a--b", name_of(branch).as_str())));
        }
        assert_eq!([split("shop"), split("shop--"), split("shop--a_b")], [None; 3]);
    }

    #[test]
    fn a_star_stands_for_any_text() {
        assert!(matches("*", "a/b") && matches("fix/*", "fix/a/b") && matches("a*b*c", "abbc"));
        assert!(!matches("fix", "fix/a") && !matches("a*a", "a") && !matches("a*b*c", "ac"));
    }
}
