//! Lists a Dockerfile's targets or build arguments for `docker build --call=targets` and `--call=outline`, in the JSON
//! that buildx prints.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::plan::{Options, Plan};
use crate::step::{Action, MountKind};
use crate::text::{Dockerfile, Instruction};
use crate::word::{split, unquote};

/// Returns the description of a stage or argument: the rest of a comment above the instruction that begins with `name`.
fn description<'a>(instruction: &'a Instruction, name: &str) -> &'a str {
    instruction.comments.iter().find_map(|comment| comment.strip_prefix(name)?.strip_prefix(' ')).unwrap_or_default()
}

pub fn targets(file: &Dockerfile) -> Value {
    let stages: Vec<_> = file.instructions.iter().filter(|instruction| instruction.keyword == "FROM").collect();
    let targets = (1..).zip(&stages).filter_map(|(number, from)| {
        let (base, name) = from.image_and_name().ok()?;
        let is_default = number == stages.len();
        Some(json!({ "name": name, "base": base, "default": is_default, "description": description(from, name) }))
    });
    json!({ "targets": targets.collect::<Value>() })
}

/// Lists the arguments, secrets and SSH agents that the target uses.
pub fn outline(file: &Dockerfile, options: &Options, plan: &Plan) -> Value {
    let planned: BTreeSet<_> =
        plan.stages.iter().flat_map(|stage| &stage.steps).map(|step| step.lines.start()).collect();
    let is_planned = |instruction: &&Instruction| planned.contains(instruction.lines.start());
    let globals = file.instructions.iter().take_while(|instruction| instruction.keyword == "ARG");
    let mut arguments = BTreeMap::new();
    for instruction in
        globals.chain(file.instructions.iter().filter(|instruction| instruction.keyword == "ARG").filter(is_planned))
    {
        for word in split(&instruction.arguments, file.escape) {
            let (name, default) = word.split_once('=').unwrap_or((word, ""));
            let value = options.arguments.get(name).cloned().unwrap_or_else(|| unquote(default, file.escape));
            arguments
                .entry(name)
                .or_insert(json!({ "name": name, "value": value, "description": description(instruction, name) }));
        }
    }
    let (mut secrets, mut agents) = (BTreeMap::new(), BTreeMap::new());
    for action in plan.actions() {
        let Action::Run(run) = action else { continue };
        for mount in &run.mounts {
            let (list, secret) = match &mount.kind {
                MountKind::Secret { secret, .. } => (&mut secrets, secret),
                MountKind::Ssh(agent) => (&mut agents, agent),
                _ => continue,
            };
            list.insert(secret.id.as_str(), json!({ "name": secret.id, "required": secret.is_required }));
        }
    }
    let [arguments, secrets, agents] = [arguments, secrets, agents].map(|list| list.into_values().collect::<Value>());
    json!({ "name": options.target, "args": arguments, "secrets": secrets, "ssh": agents })
}
