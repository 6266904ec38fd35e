//! Plans one stage: its base, the base's `ONBUILD` triggers, and the scope of its variables.

use serde_json::{Value, json};

use super::{Arguments, Planner, Section};
use crate::config::{self, object, strings, text};
use crate::error::{Error, Result, fail};
use crate::source::{Source, without_credentials};
use crate::step::{Action, Copy, Input, Stage, Step};
use crate::text::{Instruction, first_word, parse};
use crate::word::Scope;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A stage that is being planned, with the state that its next instruction needs.
#[derive(Default)]
struct Draft {
    stage: Stage,
    /// Variables from both `ARG` and `ENV`. If both set a name, the later instruction wins.
    variables: Arguments,
    sets_command: bool,
}

impl Planner<'_> {
    pub(super) fn plan_section(&mut self, section: usize) -> Result<(Stage, Arguments)> {
        let Section { from, instructions, .. } = self.sections[section];
        let scope = self.scope(&self.globals);
        let written = from.image_and_name()?.0;
        let name = scope.expand(written)?;
        let platform = from.flag("platform").map_or(Ok(self.options.platform.clone()), |flag| scope.expand(flag))?;
        for name in undefined(&scope, &self.globals) {
            self.warn("UndefinedArgInFrom", from, format!("FROM argument '{name}' is not declared"));
        }
        if name.is_empty() {
            return fail(format!("base name ({written}) should not be blank"));
        }
        let (base, instructions) = match self.named_context(&self.sections[section].name, &platform) {
            Some(replacement) => (replacement, &[][..]),
            None => (self.source(&name, &platform, section)?, instructions),
        };
        let mut draft = self.begin(base, self.options.or_host(&platform), from);
        let name = self.name_of(section);
        let is_listed =
            |names: &Vec<String>| names.is_empty() || names.iter().any(|listed| listed.eq_ignore_ascii_case(&name));
        draft.stage.ignores_cache = self.options.no_cache.as_ref().is_some_and(is_listed);
        draft.stage.name = name;
        for instruction in triggers(&mut draft.stage.image["config"], from)?.iter().chain(instructions) {
            self.add_step(&mut draft, instruction).map_err(|error| error.at(&instruction.lines))?;
        }
        Ok((draft.stage, draft.variables))
    }

    fn begin(&mut self, base: Source, platform: &str, from: &Instruction) -> Draft {
        let image = ["os", "architecture", "variant"].into_iter().zip(platform.split('/')).collect();
        let mut stage = Stage { text: from.text.clone(), base: base.clone(), image, ..Stage::default() };
        match &base {
            Source::Scratch => {}
            Source::Stage(index) => {
                stage.image = self.plan.stages[*index].image.clone();
                return Draft { stage, variables: self.variables[*index].clone(), ..Draft::default() };
            }
            Source::Image { .. } | Source::Built(_) => match self.images.get(&base) {
                Some(image) if image.is_object() => stage.image = image.clone(),
                Some(_) => {}
                None => _ = self.plan.missing.insert(base.clone(), from.lines.clone()),
            },
            _ => {
                let inputs = vec![Input::path(std::mem::take(&mut stage.base), "/")];
                let action = Some(Action::Copy(Copy { inputs, destination: "/".to_owned(), ..Copy::default() }));
                let text = "COPY / /".to_owned();
                stage.steps.push(Step { history: text.clone(), text, lines: from.lines.clone(), action });
            }
        }
        let actual = format!("{}/{}", text(&stage.image["os"]), text(&stage.image["architecture"]));
        if let Source::Image { name, .. } = base
            && !platform.starts_with(&actual)
        {
            let message = format!(
                "Base image {name} was pulled with platform {actual:?}, expected {platform:?} for current build"
            );
            self.warn("InvalidBaseImagePlatform", from, message);
        }
        let config = object(&mut stage.image, "config");
        if !config::environment(config).contains_key("PATH") {
            config::set_variable(config, "PATH", DEFAULT_PATH);
        }
        let variables = config::environment(config).into_iter().map(|(name, value)| (name, Some(value))).collect();
        Draft { stage, variables, ..Draft::default() }
    }

    fn add_step(&mut self, draft: &mut Draft, instruction: &Instruction) -> Result<()> {
        let scope = self.scope(&draft.variables);
        let config = &draft.stage.image["config"];
        let (shown, action) = match instruction.keyword {
            "RUN" => {
                let run = self.run(instruction, config, &scope)?;
                (format!("{} # buildkit", run.command.join(" ")), Some(Action::Run(run)))
            }
            "COPY" | "ADD" => {
                let copy = self.copy(instruction, config, &scope)?;
                (format!("{} # buildkit", without_credentials(&instruction.arguments)), Some(Action::Copy(copy)))
            }
            "WORKDIR" => {
                let owner = text(&config["User"]).to_owned();
                let path = config::apply(&mut draft.stage.image["config"], instruction, &scope)?;
                (path.clone(), (path != "/").then_some(Action::MakeDirectory { path, owner }))
            }
            _ => (self.change_metadata(draft, instruction, &scope)?, None),
        };
        for name in undefined(&scope, &draft.variables) {
            self.warn("UndefinedVar", instruction, format!("Usage of undefined variable '${name}'"));
        }
        let text = without_credentials(&instruction.text);
        let history = format!("{} {shown}", instruction.keyword);
        draft.stage.steps.push(Step { text, lines: instruction.lines.clone(), history, action });
        Ok(())
    }

    /// Applies an instruction that makes no layer, and returns its arguments for the image's history. The values of
    /// build arguments are left out, because they may be passwords.
    fn change_metadata(&self, draft: &mut Draft, instruction: &Instruction, scope: &Scope) -> Result<String> {
        let image = &mut draft.stage.image;
        let arguments = instruction.with_heredocs();
        match instruction.keyword {
            "ARG" => draft.variables.extend(self.declare(instruction, &draft.variables)?),
            "MAINTAINER" => image["author"] = json!(arguments),
            "ONBUILD" => {
                check_trigger(&arguments)?;
                let triggers = &mut image["config"]["OnBuild"];
                *triggers = [strings(triggers), vec![arguments.clone()]].concat().into();
            }
            keyword => {
                draft.sets_command |= keyword == "CMD";
                if keyword == "ENTRYPOINT" && !draft.sets_command {
                    image["config"]["Cmd"] = Value::Null;
                } else if keyword == "ENV" {
                    for (name, value) in config::pairs(instruction, self.escape)? {
                        draft.variables.insert(scope.expand(name)?, Some(scope.expand(value)?));
                    }
                }
                return config::apply(&mut image["config"], instruction, scope);
            }
        }
        Ok(arguments)
    }
}

fn undefined(scope: &Scope, declared: &Arguments) -> Vec<String> {
    scope.undefined.take().into_iter().filter(|name| !declared.contains_key(name)).collect()
}

fn check_trigger(trigger: &str) -> Result<()> {
    match first_word(trigger).0.to_ascii_uppercase().as_str() {
        "ONBUILD" => fail("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed"),
        keyword @ ("FROM" | "MAINTAINER") => fail(format!("{keyword} isn't allowed as an ONBUILD trigger")),
        _ => Ok(()),
    }
}

/// Takes the `ONBUILD` instructions out of a base image's config.
fn triggers(config: &mut Value, from: &Instruction) -> Result<Vec<Instruction>> {
    let triggers = strings(&config.as_object_mut().and_then(|config| config.remove("OnBuild")).unwrap_or_default());
    triggers.iter().try_for_each(|trigger| check_trigger(trigger))?;
    let parsed = parse(&triggers.join("\n")).map_err(|error| Error::from(format!("ONBUILD of the base: {error}")))?;
    let place = |instruction: Instruction| Instruction {
        text: format!("ONBUILD {}", instruction.text),
        lines: from.lines.clone(),
        ..instruction
    };
    Ok(parsed.instructions.into_iter().map(place).collect())
}
