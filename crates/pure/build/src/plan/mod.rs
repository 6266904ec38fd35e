//! Plans a build: finds the stages that the target needs, and turns their instructions into steps.
//!
//! The steps depend on the configs of base images, and an image's `ONBUILD` can name more images. So [`plan`] lists the
//! images that it lacks, and the caller repeats the call with them.

mod copy;
mod mount;
mod run;
mod stage;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skep_model::reference::Reference;

use crate::error::{Error, Lines, Result, fail, suggestion};
use crate::lint::{self, Warning};
use crate::pattern::{Excludes, relative};
use crate::source::Source;
use crate::step::{Action, Stage};
use crate::text::{Dockerfile, Instruction};
use crate::word::{Scope, split};

/// Limit for a chain of stages that depend on each other, which is planned recursively.
const MAX_DEPTH: usize = 100;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Name of the stage to build; empty for the last one.
    pub target: String,
    pub arguments: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// `os/arch[/variant]` of the image; empty if the user named none.
    pub platform: String,
    pub host_platform: String,
    pub context: Source,
    /// Patterns of `.dockerignore`, for the linter.
    pub ignored: Excludes,
    /// `--build-context`: replacements for stages and images. A key may end with `::<platform>`.
    pub contexts: BTreeMap<String, Source>,
    /// Stages that ignore the cache: none with `None`, all with an empty list.
    pub no_cache: Option<Vec<String>>,
    pub network: String,
}

impl Options {
    pub fn argument(&self, name: &str) -> &str {
        self.arguments.get(name).map_or("", String::as_str)
    }

    fn or_host<'a>(&'a self, platform: &'a str) -> &'a str {
        if platform.is_empty() { &self.host_platform } else { platform }
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    /// Each stage comes after those that it needs. The last is the target.
    pub stages: Vec<Stage>,
    pub warnings: Vec<Warning>,
    /// True if the user asked that warnings fail the build.
    pub is_strict: bool,
    /// Base images whose configs are needed, with their `FROM` lines. The plan is valid only if there are none.
    pub missing: BTreeMap<Source, Lines>,
}

impl Plan {
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.stages.iter().flat_map(|stage| &stage.steps).filter_map(|step| step.action.as_ref())
    }

    /// Returns the paths that steps read from a source, so that a client sends no others.
    pub fn paths_in(&self, source: &Source) -> BTreeSet<String> {
        let inputs = self.actions().flat_map(Action::inputs).filter(|input| input.source == *source);
        // Clients do not know `**` in this list.
        let up_to_any =
            |path: &str| path.split('/').take_while(|part| !part.contains("**")).collect::<Vec<_>>().join("/");
        inputs.map(|input| up_to_any(&relative(&input.selection.path))).collect()
    }
}

/// Declared build arguments by name. An argument that is declared without a value has `None`.
type Arguments = BTreeMap<String, Option<String>>;

/// The instructions of one stage in the Dockerfile, before they are planned.
struct Section<'a> {
    name: String,
    from: &'a Instruction,
    instructions: &'a [Instruction],
}

struct Planner<'a> {
    options: &'a Options,
    escape: char,
    images: &'a BTreeMap<Source, Value>,
    sections: Vec<Section<'a>>,
    globals: Arguments,
    /// Index in the plan of each section that has been planned.
    planned: BTreeMap<usize, usize>,
    /// Sections that are being planned, outermost first.
    visiting: Vec<usize>,
    /// For each stage of the plan, the variables that stages built on it inherit.
    variables: Vec<Arguments>,
    plan: Plan,
}

pub fn plan(file: &Dockerfile, options: &Options, images: &BTreeMap<Source, Value>) -> Result<Plan> {
    let first_from = file.instructions.iter().take_while(|instruction| instruction.keyword == "ARG").count();
    let (globals, rest) = file.instructions.split_at(first_from);
    let sections = sections(rest)?;
    let target = target(&sections, &options.target)?;
    let mut planner = Planner {
        options,
        escape: file.escape,
        images,
        globals: built_in_arguments(options, &sections[target].name),
        sections,
        planned: BTreeMap::new(),
        visiting: Vec::new(),
        variables: Vec::new(),
        plan: Plan { warnings: lint::check_text(file), ..Plan::default() },
    };
    for instruction in globals {
        let declared = planner.declare(instruction, &planner.globals).map_err(|error| error.at(&instruction.lines))?;
        planner.globals.extend(declared);
    }
    let planned = planner.stage(target);
    let mut plan = planner.plan;
    // While a base image is missing, so are its variables, and an error may be due to that alone.
    if plan.missing.is_empty() {
        let config = &mut plan.stages[planned?].image["config"];
        for (name, value) in &options.labels {
            crate::config::object(config, "Labels")[name] = value.as_str().into();
        }
        let check = options.arguments.get("BUILDKIT_DOCKERFILE_CHECK").unwrap_or(&file.check);
        plan.is_strict = lint::configure(check, &mut plan.warnings)?;
    }
    Ok(plan)
}

fn sections(instructions: &[Instruction]) -> Result<Vec<Section<'_>>> {
    let chunks = instructions.chunk_by(|_, next| next.keyword != "FROM").filter_map(<[_]>::split_first);
    let sections = chunks.map(|(from, instructions)| {
        let words =
            if from.keyword == "FROM" { from.image_and_name() } else { fail("no build stage in current context") };
        Ok(Section { name: words.map_err(|error| error.at(&from.lines))?.1.to_lowercase(), from, instructions })
    });
    sections.collect()
}

fn target(sections: &[Section<'_>], name: &str) -> Result<usize> {
    match sections.iter().rposition(|section| name.is_empty() || section.name.eq_ignore_ascii_case(name)) {
        Some(index) => Ok(index),
        None if sections.is_empty() => fail("the Dockerfile cannot be empty: it needs a FROM instruction"),
        None => {
            let hint = suggestion(name, sections.iter().map(|section| section.name.as_str()));
            fail(format!("target stage {name:?} could not be found{hint}"))
        }
    }
}

fn built_in_arguments(options: &Options, target: &str) -> Arguments {
    let mut values = vec![("TARGETSTAGE".to_owned(), if target.is_empty() { "default" } else { target })];
    for (prefix, platform) in [("BUILD", options.or_host("")), ("TARGET", options.or_host(&options.platform))] {
        let parts = [platform].into_iter().chain(platform.split('/')).chain(std::iter::repeat(""));
        let names = ["PLATFORM", "OS", "ARCH", "VARIANT", "OSVERSION"].map(|name| format!("{prefix}{name}"));
        values.extend(names.into_iter().zip(parts));
    }
    let given = |name: &String, value: &str| options.arguments.get(name).cloned().or_else(|| Some(value.to_owned()));
    values.iter().map(|(name, value)| (name.clone(), given(name, value))).collect()
}

impl Planner<'_> {
    fn scope(&self, variables: &Arguments) -> Scope {
        let values = variables.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        Scope::new(values.collect(), self.escape)
    }

    /// Returns the arguments that an `ARG` declares. Each takes the value of `--build-arg`, or else its default, or
    /// else that of a global `ARG` of the same name.
    fn declare(&self, instruction: &Instruction, variables: &Arguments) -> Result<Arguments> {
        let mut scope = self.scope(variables);
        let mut declared = Arguments::new();
        for word in split(&instruction.arguments, self.escape) {
            let (name, default) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let value = match (self.options.arguments.get(name), default) {
                _ if name.is_empty() => return fail("ARG names can not be blank"),
                (Some(given), _) => Some(given.clone()),
                (None, Some(default)) => Some(scope.expand(default)?),
                (None, None) => [&self.globals, variables].iter().find_map(|known| known.get(name)?.clone()),
            };
            scope.values.extend(value.clone().map(|value| (name.to_owned(), value)));
            declared.insert(name.to_owned(), value);
        }
        Ok(declared)
    }

    /// Plans a section once, and returns its index in the plan.
    fn stage(&mut self, section: usize) -> Result<usize> {
        if let Some(index) = self.planned.get(&section) {
            return Ok(*index);
        } else if self.visiting.contains(&section) {
            return fail(format!("circular dependency detected on stage: {}", self.name_of(section)));
        } else if self.visiting.len() == MAX_DEPTH {
            return fail(format!("more than {MAX_DEPTH} stages depend on each other in a chain"));
        }
        self.visiting.push(section);
        let from = self.sections[section].from;
        let (stage, variables) = self.plan_section(section).map_err(|error: Error| error.at(&from.lines))?;
        self.visiting.pop();
        self.planned.insert(section, self.plan.stages.len());
        self.plan.stages.push(stage);
        self.variables.push(variables);
        Ok(self.plan.stages.len() - 1)
    }

    fn name_of(&self, section: usize) -> String {
        match self.sections[section].name.as_str() {
            "" => format!("stage-{section}"),
            name => name.to_owned(),
        }
    }

    fn named_context(&self, name: &str, platform: &str) -> Option<Source> {
        let name = name.parse::<Reference>().map_or_else(|_| name.to_owned(), |reference| reference.familiar());
        let name = name.strip_suffix(":latest").unwrap_or(&name);
        let contexts = &self.options.contexts;
        match contexts.get(&format!("{name}::{}", self.options.or_host(platform))).or_else(|| contexts.get(name))? {
            Source::Image { name, .. } => Some(Source::Image { name: name.clone(), platform: platform.to_owned() }),
            other => Some(other.clone()),
        }
    }

    /// Resolves a name to a named context, one of the first `visible` stages, or an image, in this order.
    fn source(&mut self, name: &str, platform: &str, visible: usize) -> Result<Source> {
        let section = self.sections[..visible].iter().rposition(|section| section.name.eq_ignore_ascii_case(name));
        match (self.named_context(name, platform), section) {
            (Some(source), _) => Ok(source),
            (None, Some(section)) => self.stage(section).map(Source::Stage),
            (None, None) => Source::image(name, platform),
        }
    }

    /// Resolves `--from` of a copy, or `from=` of a mount.
    fn origin(&mut self, name: &str) -> Result<Source> {
        match name.parse::<usize>() {
            _ if name.is_empty() => Ok(self.options.context.clone()),
            _ if name.contains('$') => fail(
                "variable expansion is not supported for --from, define a new stage with FROM using ARG from global \
                 scope as a workaround",
            ),
            Ok(section) if section < self.sections.len() => self.stage(section).map(Source::Stage),
            Ok(section) => fail(format!("invalid stage index {section}")),
            Err(_) => self.source(name, &self.options.platform, self.sections.len()),
        }
    }

    fn warn(&mut self, rule: &'static str, instruction: &Instruction, message: String) {
        self.plan.warnings.push(Warning { rule, message, lines: instruction.lines.clone() });
    }
}
