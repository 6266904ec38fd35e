//! Docker's build checks, which are lint rules for a Dockerfile, under Docker's rule names. The rules here need only
//! the Dockerfile's text. The rules that need variables or images are in the planner.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::pairs;
use crate::error::{Lines, Result, fail};
use crate::source::Source;
use crate::text::{Dockerfile, Instruction, boolean, first_word, json_list};
use crate::word::{Scope, split};

const SECRET_WORDS: [&str; 10] =
    ["apikey", "auth", "credential", "credentials", "key", "password", "pword", "passwd", "secret", "token"];
/// Words that show that a variable holds no secret, as in `PUBLIC_KEY` or `TOKEN_FILE`.
const HARMLESS_WORDS: [&str; 3] = ["public", "file", "version"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub rule: &'static str,
    pub message: String,
    pub lines: Lines,
}

impl Warning {
    /// Returns the rule's page in Docker's manual.
    pub fn url(&self) -> String {
        let name = self.rule.replace("JSON", "Json");
        let dashed = name.chars().flat_map(|c| c.is_uppercase().then_some('-').into_iter().chain(c.to_lowercase()));
        format!("https://docs.docker.com/go/dockerfile/rule/{}/", dashed.skip(1).collect::<String>())
    }
}

/// Applies `# check=skip=…;error=true`. Returns whether warnings fail the build.
pub(crate) fn configure(directive: &str, warnings: &mut Vec<Warning>) -> Result<bool> {
    let mut is_strict = false;
    for option in directive.split(';').filter(|option| !option.trim().is_empty()) {
        match option.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
            Some(("skip", rules)) => {
                let is_skipped = |rule: &str| rules.split(',').any(|skipped| ["all", rule].contains(&skipped.trim()));
                warnings.retain(|warning| !is_skipped(warning.rule));
            }
            Some(("error", value)) => is_strict = boolean("error", value)?,
            // No rule here is experimental.
            Some(("experimental", _)) => {}
            _ => return fail(format!("invalid check option {option:?}")),
        }
    }
    warnings.sort_by_key(|warning| *warning.lines.start());
    Ok(is_strict)
}

struct Linter<'a> {
    /// Default values of the `ARG`s before the first `FROM`.
    defaults: Scope,
    stages: BTreeSet<String>,
    /// The last instruction of each kind in the current stage.
    seen: BTreeMap<&'static str, &'a Instruction>,
    warnings: Vec<Warning>,
}

fn is_lower(word: &str) -> bool {
    !word.contains(char::is_uppercase)
}

/// `defaults` has the built-in arguments, such as `TARGETARCH`.
pub(crate) fn check_text(file: &Dockerfile, defaults: Scope) -> Vec<Warning> {
    let mut linter = Linter { defaults, stages: BTreeSet::new(), seen: BTreeMap::new(), warnings: Vec::new() };
    let lower = file.instructions.iter().filter(|instruction| is_lower(first_word(&instruction.text).0)).count();
    let prefers_lower = lower * 2 > file.instructions.len();
    for instruction in &file.instructions {
        let word = first_word(&instruction.text).0;
        let (fits, case) =
            if prefers_lower { (is_lower(word), "lowercase") } else { (word == instruction.keyword, "uppercase") };
        if !fits {
            let message = format!("Command '{word}' should match the case of the command majority ({case})");
            linter.warn("ConsistentInstructionCasing", instruction, message);
        }
        if instruction.has_empty_continuation {
            linter.warn("NoEmptyContinuation", instruction, "Empty continuation line");
        }
        linter.check(instruction);
        linter.seen.insert(instruction.keyword, instruction);
    }
    linter.warnings
}

impl Linter<'_> {
    fn warn(&mut self, rule: &'static str, instruction: &Instruction, message: impl Into<String>) {
        self.warnings.push(Warning { rule, message: message.into(), lines: instruction.lines.clone() });
    }

    fn check(&mut self, instruction: &Instruction) {
        match instruction.keyword {
            "FROM" => self.check_from(instruction),
            "CMD" | "ENTRYPOINT" | "HEALTHCHECK" => self.check_command(instruction),
            "ARG" | "ENV" | "LABEL" => self.check_names(instruction),
            "MAINTAINER" => {
                self.warn(
                    "MaintainerDeprecated",
                    instruction,
                    "Maintainer instruction is deprecated in favor of using label",
                );
            }
            "EXPOSE" => {
                for port in instruction.arguments.split_whitespace().filter(|port| !port.contains('$')) {
                    if port.contains(':') {
                        let message = format!("EXPOSE should not define an IP address or a host port, found '{port}'");
                        self.warn("ExposeInvalidFormat", instruction, message);
                    } else if !is_lower(port) {
                        self.warn(
                            "ExposeProtoCasing",
                            instruction,
                            format!("The protocol in '{port}' should be lowercase"),
                        );
                    }
                }
            }
            _ => {}
        }
    }

    fn check_from(&mut self, instruction: &Instruction) {
        self.seen.clear();
        let Ok((image, name)) = instruction.image_and_name() else { return };
        let from = first_word(&instruction.text).0;
        let lower = name.to_lowercase();
        if let Some(word) =
            instruction.arguments.split_whitespace().nth(1).filter(|word| is_lower(word) != is_lower(from))
        {
            self.warn("FromAsCasing", instruction, format!("'{word}' and '{from}' keywords' casing do not match"));
        }
        if name != lower {
            self.warn("StageNameCasing", instruction, format!("Stage name '{name}' should be lowercase"));
        }
        if matches!(lower.as_str(), "context" | "scratch") {
            self.warn(
                "ReservedStageName",
                instruction,
                format!("Stage name should not be the reserved name {lower:?}"),
            );
        }
        if !self.stages.insert(lower) && !name.is_empty() {
            self.warn(
                "DuplicateStageName",
                instruction,
                format!("Duplicate stage name {name:?}, stage names should be unique"),
            );
        }
        let default_image = || match self.defaults.expand(image)? {
            name if !name.is_empty() && self.stages.contains(&name.to_lowercase()) => Ok(Source::Scratch),
            name => Source::image(&name, ""),
        };
        if image.contains('$') && default_image().is_err() {
            let message = format!("Default value for ARG {image} results in empty or invalid base image name");
            self.warn("InvalidDefaultArgInFrom", instruction, message);
        }
        match instruction.flag("platform") {
            Some("$TARGETPLATFORM" | "${TARGETPLATFORM}") => {
                self.warn("RedundantTargetPlatform", instruction, "--platform=$TARGETPLATFORM in FROM is the default");
            }
            Some(platform) if !platform.contains('$') && !platform.split('/').any(|part| name.contains(part)) => {
                let message = format!("FROM --platform flag should not use constant value {platform:?}");
                self.warn("FromPlatformFlagConstDisallowed", instruction, message);
            }
            _ => {}
        }
    }

    fn check_command(&mut self, instruction: &Instruction) {
        let keyword = instruction.keyword;
        if let Some(earlier) = self.seen.get(keyword) {
            let message = format!("Only the last of several {keyword} instructions in a stage is used");
            self.warn("MultipleInstructionsDisallowed", earlier, message);
        }
        if keyword != "HEALTHCHECK" && json_list(&instruction.arguments).is_none() && !self.seen.contains_key("SHELL") {
            let message = format!("JSON arguments recommended for {keyword}: a shell does not pass signals on");
            self.warn("JSONArgsRecommended", instruction, message);
        }
    }

    fn check_names(&mut self, instruction: &Instruction) {
        let keyword = instruction.keyword;
        let words = split(&instruction.arguments, self.defaults.escape);
        if keyword != "ARG" && words.first().is_some_and(|word| !word.contains('=')) {
            let message =
                format!("\"{keyword} key=value\" should be used instead of legacy \"{keyword} key value\" format");
            self.warn("LegacyKeyValueFormat", instruction, message);
        }
        let variables = match keyword {
            "ARG" => words.iter().map(|word| word.split_once('=').unwrap_or((word, ""))).collect(),
            "ENV" => pairs(instruction, self.defaults.escape).unwrap_or_default(),
            _ => Vec::new(),
        };
        for (name, value) in variables {
            let has = |words: &[&str]| name.to_lowercase().split('_').any(|part| words.contains(&part));
            if has(&SECRET_WORDS) && !has(&HARMLESS_WORDS) {
                let message = format!("Do not use ARG or ENV instructions for sensitive data ({keyword} {name:?})");
                self.warn("SecretsUsedInArgOrEnv", instruction, message);
            }
            // An `ARG` without a default keeps the value of a built-in argument.
            if self.stages.is_empty() && !value.is_empty() {
                let value = self.defaults.expand(value).unwrap_or_default();
                self.defaults.values.insert(name.to_owned(), value);
            }
        }
    }
}
