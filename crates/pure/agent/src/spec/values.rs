//! Resolves the environment variables, arguments and projected files of a Kubernetes pod, from the data that the leader
//! has sent to the pod's node.
//!
//! Errors use Kubernetes' wording. They never quote a value, because the value may be secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::Labels;
use skep_model::containers::secret::SecretBytes;
use skep_model::kubernetes::data_set::DataSet;
use skep_model::kubernetes::pod_setup::{
    DataRef, Folder, MAX_WORD_BYTES, PodInput, PodSetup, ProjectedFiles, Projection, RunValues, ValueSource, expand,
    uid,
};
use skep_model::services::task::Task;
use skep_model::worker::assignment::AssignmentSet;

/// Limit of a container's variables and arguments together. The kernel usually takes no more.
const MAX_RUN_BYTES: usize = 2 << 20;
/// Limit of all projected files of one pod.
const MAX_FILES_BYTES: usize = 16 << 20;
/// The least memory that a file takes.
const PAGE_BYTES: usize = 4096;

/// The part of the assignments that one pod reads. It is cheap to make and to compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodValues {
    namespace: String,
    name: String,
    uid: String,
    address: String,
    input: PodInput,
    data_sets: BTreeMap<String, DataSet>,
    service_variables: Option<Arc<Vec<String>>>,
}

/// The bytes that a result may still take. One large value can be named many times.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.checked_sub(bytes)?;
        Some(())
    }

    /// Accepts a variable or an argument. `None` is one that has grown too long.
    fn word(&mut self, name: &str, word: Option<String>) -> Result<String, String> {
        let word = word.filter(|word| word.len() <= MAX_WORD_BYTES && !word.contains('\0'));
        let word = word.ok_or_else(|| format!("{name} has a zero byte, or more than {} KiB", MAX_WORD_BYTES >> 10))?;
        let too_many = || format!("the variables and arguments have more than {} MiB", MAX_RUN_BYTES >> 20);
        self.spend(name.len() + word.len()).ok_or_else(too_many).map(|()| word)
    }
}

impl PodValues {
    /// Returns `None` for other tasks, and for the assignments on disk, which lack the values.
    pub fn of(task: &Task, set: &AssignmentSet) -> Option<Self> {
        let setup = task.spec.setup()?;
        let namespace = &task.identity()?.namespace;
        let input = set.pod_inputs.get(&task.id)?;
        let named = setup.data().filter_map(|data| set.data_sets.get_key_value(&data.key(namespace)));
        let own_address = task.networks.first().map(|network| network.address.addr().to_string());
        Some(Self {
            namespace: namespace.clone(),
            name: task.pod_name()?,
            uid: setup.uid.clone().unwrap_or_else(|| uid(task.id.as_str())),
            address: own_address.unwrap_or_else(|| input.node_address.clone()),
            input: input.clone(),
            data_sets: named.map(|(key, data)| (key.clone(), data.clone())).collect(),
            service_variables: set.service_variables.get(setup.links_key(namespace)).cloned(),
        })
    }

    pub fn has_same_files(&self, other: &Self) -> bool {
        self.input == other.input && self.data_sets == other.data_sets
    }

    /// The credentials to try for an image, as JSON.
    pub fn credentials(&self, setup: &PodSetup, image: &str) -> Vec<SecretBytes> {
        setup.pull_secrets.iter().filter_map(|data| self.data(data).ok()??.credentials_for(image)).collect()
    }

    /// Returns the values for a start of the container at `index`. `user` is its own or its image's.
    pub fn run(&self, task: &Task, index: usize, user: &str) -> Result<RunValues, String> {
        let setups = task.spec.setup().into_iter().flat_map(|setup| &setup.containers);
        let (container, setup) = task.spec.containers().zip(setups).nth(index).ok_or("the pod lacks the container")?;
        if setup.refuses_root {
            check_not_root(user)?;
        }
        let mut budget = Budget(MAX_RUN_BYTES);
        let links = self.service_variables.clone().unwrap_or_default();
        let texts = setup.variables.iter().filter_map(|variable| match &variable.source {
            ValueSource::Text(text) => Some(text),
            _ => None,
        });
        let texts = texts.chain(&container.command).chain(&container.args).chain(setup.subpaths.values());
        let mut variables = links_named_in(texts, &links);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        for import in &setup.imports {
            for (key, value) in self.data(&import.data)?.into_iter().flat_map(|data| data.entries.iter()) {
                let name = format!("{}{key}", import.prefix);
                variables.insert(name.clone(), budget.word(&name, Some(text(&value.0)))?);
            }
        }
        for variable in &setup.variables {
            let value = match (&variable.source, self.value(&variable.source)?) {
                (ValueSource::Text(text), _) => expand(text, &mut |name| variables.get(name)),
                (_, Some(bytes)) => Some(text(&bytes)),
                (_, None) => continue,
            };
            variables.insert(variable.name.clone(), budget.word(&variable.name, value)?);
        }

        let mut run = RunValues::default();
        for word in container.command.iter().chain(&container.args) {
            run.words.push(budget.word("an argument", expand(word, &mut |name| variables.get(name)))?);
        }
        for (target, part) in &setup.subpaths {
            run.subpaths.insert(target.clone(), budget.word("a subPath", Some(subpath(part, &variables)?))?);
        }
        Ok(RunValues { variables, links, drops_net_raw: self.input.drops_net_raw, ..run })
    }

    /// Returns the files of each of the pod's folders.
    pub fn files(&self, setup: &PodSetup) -> Vec<Result<ProjectedFiles, String>> {
        let mut budget = Budget(MAX_FILES_BYTES);
        let of_folder = |folder: &Folder| {
            let files = self.folder(folder, &mut budget);
            files.map_err(|why| format!("MountVolume.SetUp failed for volume {:?} : {why}", folder.name))
        };
        setup.folders.iter().map(of_folder).collect()
    }

    fn folder(&self, folder: &Folder, budget: &mut Budget) -> Result<ProjectedFiles, String> {
        let mut files = ProjectedFiles::new();
        let mut add = |path: &String, mode: u32, bytes: &[u8]| {
            let too_many = || format!("the pod's projected files have more than {} MiB", MAX_FILES_BYTES >> 20);
            budget.spend(bytes.len() + PAGE_BYTES).ok_or_else(too_many)?;
            files.insert(path.clone(), (mode, SecretBytes(bytes.to_vec())));
            Ok::<_, String>(())
        };
        for projection in &folder.projections {
            match projection {
                Projection::AllKeys { data, mode } => {
                    let mut entries = self.data(data)?.into_iter().flat_map(|data| data.entries.iter());
                    entries.try_for_each(|(key, value)| add(key, *mode, &value.0))?;
                }
                Projection::File { path, source, mode } => {
                    self.value(source)?.map_or(Ok(()), |bytes| add(path, *mode, &bytes))?;
                }
            }
        }
        Ok(files)
    }

    /// Returns `None` for an optional object that is missing.
    fn data(&self, data: &DataRef) -> Result<Option<&DataSet>, String> {
        match self.data_sets.get(&data.key(&self.namespace)) {
            None if !data.is_optional => Err(format!("{} {:?} not found", kind_of(data).to_lowercase(), data.name)),
            found => Ok(found),
        }
    }

    fn value(&self, source: &ValueSource) -> Result<Option<Vec<u8>>, String> {
        let input = &self.input;
        let text = match source {
            ValueSource::Key { data, key } => {
                return match self.data(data)?.and_then(|found| found.entries.get(key)) {
                    None if !data.is_optional => {
                        Err(format!("couldn't find key {key} in {} {}/{}", kind_of(data), self.namespace, data.name))
                    }
                    found => Ok(found.map(|value| value.0.clone())),
                };
            }
            ValueSource::Token => return Ok(Some(input.token.0.clone())),
            ValueSource::TokenFor(audience) => {
                return Ok(input.tokens_by_audience.get(audience).map(|token| token.0.clone()));
            }
            ValueSource::Text(text) => text.clone(),
            ValueSource::PodName => self.name.clone(),
            ValueSource::PodUid => self.uid.clone(),
            ValueSource::PodAddress => self.address.clone(),
            ValueSource::NodeName => input.node_name.clone(),
            ValueSource::NodeAddress => input.node_address.clone(),
            ValueSource::NodeCpu { divisor } => input.node_milli_cpus.div_ceil(1.max(*divisor)).to_string(),
            ValueSource::NodeMemory { divisor } => input.node_memory_bytes.div_ceil(1.max(*divisor)).to_string(),
            ValueSource::Labels(key) => one_or_all(&input.labels, key.as_deref()),
            ValueSource::Annotations(key) => one_or_all(&input.annotations, key.as_deref()),
        };
        Ok(Some(text.into_bytes()))
    }
}

/// Returns the Services' variables that the texts refer to.
fn links_named_in<'a>(texts: impl Iterator<Item = &'a String>, links: &[String]) -> BTreeMap<String, String> {
    let mut names = BTreeSet::new();
    for text in texts {
        expand(text, &mut |name| {
            names.insert(name.to_owned());
            None
        });
    }
    let named = links.iter().filter_map(|line| line.split_once('=')).filter(|(name, _)| names.contains(*name));
    named.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn kind_of(data: &DataRef) -> &'static str {
    if data.is_secret { "Secret" } else { "ConfigMap" }
}

fn one_or_all(map: &Labels, key: Option<&str>) -> String {
    match key {
        Some(key) => map.get(key).map_or_else(String::new, String::clone),
        None => Vec::from_iter(map.iter().map(|(key, value)| format!("{key}={value:?}"))).join("\n"),
    }
}

/// An empty variable is an error, because the mount would show more than was meant.
fn subpath(part: &str, variables: &BTreeMap<String, String>) -> Result<String, String> {
    let mut missing = Vec::new();
    let path = expand(part, &mut |name| {
        let value = variables.get(name).filter(|value| !value.is_empty());
        missing.extend(value.is_none().then(|| name.to_owned()));
        value
    });
    if !missing.is_empty() {
        return Err(format!("missing value for {}", missing.join(", ")));
    }
    let stays_inside = |path: &String| !path.starts_with('/') && path.split('/').all(|name| name != "..");
    path.filter(stays_inside).ok_or_else(|| format!("the subPath {part} must be a relative path without '..'"))
}

fn check_not_root(user: &str) -> Result<(), String> {
    let name = user.split_once(':').map_or(user, |(name, _)| name);
    match name.parse::<u32>() {
        Ok(1..) => Ok(()),
        Err(_) if !name.is_empty() => Err(format!(
            "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root"
        )),
        Ok(0) | Err(_) => Err("container has runAsNonRoot and image will run as root".to_owned()),
    }
}
