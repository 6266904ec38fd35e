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
use skep_model::containers::reference::Reference;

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
    /// Follow dockerd's classic builder where it differs from BuildKit.
    pub is_classic: bool,
    /// Also plan the stages that the target does not need, for their warnings. Such a plan cannot be built.
    pub checks_all_stages: bool,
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
    /// Build arguments that no `ARG` declares and the builder does not read.
    pub unused_arguments: BTreeSet<String>,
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

/// The state that a stage passes to the stages that are built on it, besides its image.
#[derive(Clone)]
struct Inherited {
    /// Variables from both `ARG` and `ENV`.
    scope: Scope,
    has_working_directory: bool,
}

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
    globals: Scope,
    /// Index in the plan of each section that has been planned.
    planned: BTreeMap<usize, usize>,
    /// Sections that are being planned, outermost first.
    visiting: Vec<usize>,
    /// Each stage of the plan has an entry.
    inherited: Vec<Inherited>,
    plan: Plan,
}

/// Checks that the file has stages, and that the target is among them. This needs no image.
pub fn check_stages(file: &Dockerfile, target_name: &str) -> Result<()> {
    target(&sections(split_globals(file).1)?, target_name).map(drop)
}

/// Returns the warnings that the text alone shows, for a file that cannot be planned.
pub fn text_warnings(file: &Dockerfile, options: &Options) -> Vec<Warning> {
    let mut warnings = lint::check_text(file, built_in_arguments(options, &options.target, file.escape));
    // An invalid directive skips nothing.
    let _ = lint::configure(check_directive(file, options), &mut warnings);
    warnings
}

fn check_directive<'a>(file: &'a Dockerfile, options: &'a Options) -> &'a str {
    options.arguments.get("BUILDKIT_DOCKERFILE_CHECK").unwrap_or(&file.check)
}

/// Returns the `ARG`s before the first `FROM`, and the other instructions.
fn split_globals(file: &Dockerfile) -> (&[Instruction], &[Instruction]) {
    file.instructions.split_at(file.instructions.iter().take_while(|instruction| instruction.keyword == "ARG").count())
}

pub fn plan(file: &Dockerfile, options: &Options, images: &BTreeMap<Source, Value>) -> Result<Plan> {
    let (globals, rest) = split_globals(file);
    let sections = sections(rest)?;
    let target = target(&sections, &options.target)?;
    let built_in = built_in_arguments(options, &sections[target].name, file.escape);
    let mut planner = Planner {
        options,
        escape: file.escape,
        images,
        globals: Scope::new(BTreeMap::new(), file.escape),
        sections,
        planned: BTreeMap::new(),
        visiting: Vec::new(),
        inherited: Vec::new(),
        plan: Plan {
            warnings: lint::check_text(file, built_in.clone()),
            unused_arguments: undeclared_arguments(file, options, &built_in),
            ..Plan::default()
        },
    };
    let mut scope = built_in;
    for instruction in globals {
        planner.declare(instruction, &mut scope, &|_| false).map_err(|error| error.at(&instruction.lines))?;
    }
    scope.undefined.take();
    planner.globals = scope;
    let others = if options.checks_all_stages { 0..planner.sections.len() } else { 0..0 };
    // Every stage is tried, so that all missing images are listed at once.
    let others: Vec<_> =
        others.map(|section| planner.stage(section).inspect_err(|_| planner.visiting.clear())).collect();
    let planned = planner.stage(target);
    let mut plan = planner.plan;
    // While a base image is missing, so are its variables, and an error may be due to that alone.
    if plan.missing.is_empty() {
        let stage = &mut plan.stages[planned?];
        others.into_iter().try_for_each(|other| other.map(drop))?;
        if options.is_classic {
            let ends_in_config = stage.steps.last().is_some_and(|step| step.action.is_none());
            stage.has_own_time = ends_in_config || !options.labels.is_empty();
            if stage.base == Source::Scratch && stage.steps.is_empty() && options.labels.is_empty() {
                return fail("No image was generated. Is your Dockerfile empty?");
            }
        }
        let config = &mut stage.image["config"];
        for (name, value) in &options.labels {
            crate::config::object(config, "Labels")[name] = value.as_str().into();
        }
        plan.is_strict = lint::configure(check_directive(file, options), &mut plan.warnings)?;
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
        None if sections.is_empty() => {
            fail("the Dockerfile cannot be empty: a file with no instructions, or none but ARG, needs a FROM")
        }
        None => {
            let hint = suggestion(name, sections.iter().map(|section| section.name.as_str()));
            fail(format!("target stage {name:?} could not be found{hint}"))
        }
    }
}

/// Returns the build arguments that no `ARG` in the file names, except those that the builder itself reads.
fn undeclared_arguments(file: &Dockerfile, options: &Options, built_in: &Scope) -> BTreeSet<String> {
    let is_read = |name: &String| {
        let is_proxy = run::PROXIES.contains(&name.to_lowercase().as_str());
        is_proxy || name.starts_with("BUILDKIT_") || name == "SOURCE_DATE_EPOCH" || built_in.values.contains_key(name)
    };
    let mut names: BTreeSet<_> = options.arguments.keys().filter(|name| !is_read(name)).cloned().collect();
    for instruction in file.instructions.iter().filter(|instruction| instruction.keyword == "ARG") {
        for word in split(&instruction.arguments, file.escape) {
            names.remove(word.split_once('=').map_or(word, |(name, _)| name));
        }
    }
    names
}

fn built_in_arguments(options: &Options, target: &str, escape: char) -> Scope {
    let mut values = vec![("TARGETSTAGE".to_owned(), if target.is_empty() { "default" } else { target })];
    for (prefix, platform) in [("BUILD", options.or_host("")), ("TARGET", options.or_host(&options.platform))] {
        let parts = [platform].into_iter().chain(platform.split('/')).chain(std::iter::repeat(""));
        let names = ["PLATFORM", "OS", "ARCH", "VARIANT", "OSVERSION"].map(|name| format!("{prefix}{name}"));
        values.extend(names.into_iter().zip(parts));
    }
    let given = |name: &String, value: &str| options.arguments.get(name).map_or(value, String::as_str).to_owned();
    Scope::new(values.iter().map(|(name, value)| (name.clone(), given(name, value))).collect(), escape)
}

impl Planner<'_> {
    /// Adds the arguments of an `ARG` to `scope`, except those for which `is_fixed` holds. Each takes the value of
    /// `--build-arg`, or else its default, or else that of a global `ARG` of the same name.
    fn declare(&mut self, instruction: &Instruction, scope: &mut Scope, is_fixed: &dyn Fn(&str) -> bool) -> Result<()> {
        for word in split(&instruction.arguments, self.escape) {
            let (name, default) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let value = match (self.options.arguments.get(name), default) {
                _ if name.is_empty() => return fail("ARG names can not be blank"),
                (Some(given), _) => Some(given.clone()),
                (None, Some(default)) => Some(scope.expand(default)?),
                (None, None) => self.globals.values.get(name).cloned(),
            };
            // The instruction may be a trigger of the base image.
            self.plan.unused_arguments.remove(name);
            match value.filter(|_| !is_fixed(name)) {
                Some(value) => _ = scope.values.insert(name.to_owned(), value),
                None => _ = scope.declared.insert(name.to_owned()),
            }
        }
        Ok(())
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
        let (stage, inherited) = self.plan_section(section).map_err(|error: Error| error.at(&from.lines))?;
        self.visiting.pop();
        self.planned.insert(section, self.plan.stages.len());
        self.plan.stages.push(stage);
        self.inherited.push(inherited);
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
