//! Makes the content of a *sealed copy*: a temporary copy of a stack that has its variables and its data, and can reach
//! nothing (ADR 0061).
//!
//! Admission control calls [`seal`] to refuse early a stack that cannot be sealed. The leader calls it again when it
//! makes the copy. `services` cuts each service off, `data` gives the copy volumes of its own, [`requests`] admits the
//! two uses of a copy, and [`direct_changes`] refuses the releases that would go past a try.

mod data;
pub(crate) mod direct_changes;
pub(crate) mod requests;
mod services;

use std::collections::{BTreeMap, BTreeSet};

use skep_model::data::backup::Restoration;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::sealed::{CheckCommand, TRY_LABEL, TryLabel};
use skep_model::deploys::stack::{Content, Gate, StackService};
use skep_model::networking::network::Network;
use skep_store::View;

use self::data::Source;
use super::present::Present;

/// The copy's name has this much of production's, so that the names of its services stay within their limit.
const KEPT_NAME_BYTES: usize = 16;

/// All that the leader needs to make a sealed copy.
#[derive(Default)]
pub struct SealedStack {
    pub name: String,
    /// The services as they run in production, without the jobs. It is empty before the stack's first deploy.
    pub present: Content,
    /// The services of the release that is tried, with the jobs that its deploy would run.
    pub release: Option<Content>,
    /// Sentences about the ways in which the copy differs from production.
    pub notes: BTreeSet<String>,
    /// The memory that a task reserves in production, by the service's name in the copy. The copy reserves none.
    pub reserved_memory: BTreeMap<String, u64>,
    /// The copy's network for each of production's, by the id of production's.
    networks: BTreeMap<String, Network>,
    /// The volumes that get production's data, by their names in the copy.
    sources: BTreeMap<String, Source>,
}

struct Sealer<'a> {
    view: &'a View,
    production: &'a str,
    next_id: &'a mut dyn FnMut() -> u128,
    copy: SealedStack,
}

/// Returns a sealed copy of a stack, or the reason why the stack cannot be sealed. `release` is the content of the
/// revision that is tried, and `None` for a backup check.
pub fn seal(
    view: &View,
    production: &str,
    release: Option<&Content>,
    next_id: &mut dyn FnMut() -> u128,
) -> Result<SealedStack, String> {
    let name = format!("{production:.KEPT_NAME_BYTES$}--try-{:04x}", next_id() & 0xffff);
    if view.services_of(&name).next().is_some() || view.get::<skep_model::deploys::stack::Stack>(&name).is_some() {
        return Err(format!("a stack has the name {name}; try again"));
    }
    let found = Present::of(view, production).found();
    let mut sealer = Sealer { view, production, next_id, copy: SealedStack { name, ..SealedStack::default() } };
    let is_skipped = |entry: &StackService| TryLabel::read(&entry.spec.labels) == Ok(Some(TryLabel::Skip));

    let mut present = Content::default();
    for (name, entry) in found.services.iter().filter(|(_, entry)| !entry.spec.mode.is_job()) {
        // The release decides about each service, because it may have mended the obstacle or removed the service.
        let newest = release.map_or(Some(entry), |release| release.services.get(name));
        if newest.is_none_or(is_skipped) || view.is_scheduled(&entry.spec) {
            continue;
        }
        match sealer.add(&mut present, entry) {
            Err(reason) if release.is_none() => return Err(reason),
            Ok(()) | Err(_) => {}
        }
    }
    let mut tried = release.map(|_| Content::default());
    if let Some((release, tried)) = release.zip(tried.as_mut()) {
        for (name, entry) in &release.services {
            let has_run = is_one_off(&entry.spec) && found.services.get(name).is_some_and(|it| it.spec == entry.spec);
            if !has_run && !is_skipped(entry) && !view.is_scheduled(&entry.spec) {
                sealer.add(tried, entry)?;
            }
        }
    }
    if tried.as_ref().unwrap_or(&present).services.is_empty() {
        return Err("it has no service that a copy could start".to_owned());
    }

    let mut copy = sealer.copy;
    let skipped = release.unwrap_or(&found).services.values().filter(|entry| is_skipped(entry));
    copy.notes.extend(skipped.map(|entry| format!("The copy lacks {}, by its label.", entry.spec.short_name())));
    for content in [&mut present].into_iter().chain(&mut tried) {
        let names = BTreeSet::from_iter(content.services.keys().cloned());
        content.services.values_mut().for_each(|entry| entry.gates.retain(|gate| names.contains(&gate.service)));
        content.networks = copy.networks().map(|network| (network.id.clone(), network.spec.clone())).collect();
    }
    Ok(SealedStack { present, release: tried, ..copy })
}

impl Sealer<'_> {
    fn add(&mut self, content: &mut Content, entry: &StackService) -> Result<(), String> {
        let spec = self.service(&entry.spec).map_err(|obstacle| {
            let name = entry.spec.short_name();
            format!("{name} {obstacle}. The label {TRY_LABEL}=skip leaves a service out of sealed copies")
        })?;
        self.copy.reserved_memory.insert(spec.name.clone(), entry.spec.task.reserved().memory_bytes.unsigned_abs());
        let gates = entry.gates.iter().map(|gate| Gate { service: self.renamed(&gate.service), ..gate.clone() });
        let sealed = StackService { spec, gates: gates.collect(), declared_labels: BTreeMap::new(), ..entry.clone() };
        content.services.insert(sealed.spec.name.clone(), sealed);
        Ok(())
    }

    /// Returns the copy's name for one of production's services or volumes.
    fn renamed(&self, name: &str) -> String {
        match name.strip_prefix(self.production).and_then(|rest| rest.strip_prefix('_')) {
            Some(short) => format!("{}_{short}", self.copy.name),
            // An external volume `data` and the stack's own `data` must stay apart.
            None => format!("{}_external-{name}", self.copy.name),
        }
    }
}

impl SealedStack {
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.networks.values()
    }

    /// Returns the names of production's volumes whose data the copy gets.
    pub fn original_volumes(&self) -> BTreeSet<String> {
        self.sources.values().map(|source| source.volume.clone()).collect()
    }

    /// Returns the last backup for each of the copy's volumes that gets data, or the reason why a volume has none.
    pub fn restorations(&self, view: &View) -> Result<BTreeMap<String, Restoration>, String> {
        self.sources.iter().map(|(name, source)| Ok((name.clone(), source.restoration(view)?))).collect()
    }

    /// Refuses a backup check's command whose service does not run on the copy.
    fn check_service_of(&self, command: &CheckCommand) -> Result<(), String> {
        let names = Vec::from_iter(self.present.services.values().map(|entry| entry.spec.short_name()));
        if names.contains(&command.service.as_str()) {
            return Ok(());
        }
        Err(format!("{:.100} does not run on the copy, so name one of {}", command.service, names.join(", ")))
    }
}
