//! Translates a folder of other people's projects, and asks the door for a plan of each.
//!
//!     SKEP_CORPUS=FOLDER cargo nextest run -p skep-translate --run-ignored only --no-capture corpus
//!
//! `FOLDER/projects.json` is a list of `{"dir": …, "files": […]}`. Without it, each folder in `FOLDER` is a project.

use std::os::unix::fs::PermissionsExt;
use std::{fs, io};

use serde_json::Value;
use skep_access::{Caller, Denied, Deployment, Errand, Facts, FoundImage, Intent, admit};
use skep_compose::{Entry, FileError, Kind};
use skep_model::cluster::Cluster;
use skep_model::network::NetworkSpec;
use skep_model::stack::wish::{ArchiveWish, StackWish};
use skep_model::{ClusterId, Labels, Timestamp};
use skep_store::{Batch, Change, Store};

use super::*;

struct Disk;

fn file_error(error: io::Error) -> FileError {
    if error.kind() == io::ErrorKind::NotFound { FileError::Missing } else { FileError::Other(error.to_string()) }
}

impl Files for Disk {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        if self.entry(path)?.size > limit { Err(FileError::TooLarge) } else { fs::read(path).map_err(file_error) }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let metadata = fs::symlink_metadata(path).map_err(file_error)?;
        let kind = match fs::read_link(path) {
            Ok(target) => Kind::Link(target.to_string_lossy().into_owned()),
            Err(_) if metadata.is_dir() => Kind::Folder,
            Err(_) if metadata.is_file() => Kind::File,
            Err(_) => Kind::Other,
        };
        Ok(Entry { kind, mode: metadata.permissions().mode() & 0o7777, size: metadata.len() })
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let entries = fs::read_dir(path).map_err(file_error)?.flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        Ok(names)
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "HOME").then(|| "/home/u".to_owned())
    }
}

/// A new swarm, whose registries have every image.
struct Swarm {
    store: Store,
    index: u64,
}

impl Swarm {
    fn new() -> Self {
        let mut swarm = Self { store: Store::new(), index: 0 };
        let changes = vec![Change::CreateCluster(Box::new(Cluster::new(ClusterId::from_bits(1)))), Change::Migrate];
        swarm.apply(&Batch::new(Timestamp::ZERO, changes)).unwrap();
        swarm.create_network("ingress").unwrap();
        swarm
    }

    fn apply(&mut self, batch: &Batch) -> Result<(), String> {
        self.index += 1;
        self.store.apply(self.index, 0, batch).map(drop).map_err(|refused| refused.to_string())
    }

    fn create_network(&mut self, name: &str) -> Result<(), String> {
        let spec = NetworkSpec { name: name.to_owned(), ingress: name == "ingress", ..NetworkSpec::default() };
        self.write(&Intent::CreateNetwork { spec: Box::new(spec), default_options: Labels::new() })
    }

    fn write(&mut self, intent: &Intent) -> Result<(), String> {
        let caller = Caller { role: "admin".parse().unwrap(), session: None };
        let mut facts = Facts { is_plan: true, proxy_ports: Some(Default::default()), ..Facts::default() };
        loop {
            facts.id = u128::from(self.index) << 64;
            match admit(self.store.read(), &caller, intent, &facts) {
                Ok(admitted) => {
                    self.apply(&admitted.batch)?;
                    if !admitted.reply.is_partial {
                        return Ok(());
                    }
                }
                Err(Denied::Lacks(Errand::FindLocalNetworks(names))) => {
                    let own = |name: &String| ["host", "bridge"].contains(&name.as_str()).then(|| name.clone());
                    facts.local_networks.extend(names.iter().map(|name| (name.clone(), own(name))));
                }
                Err(Denied::Lacks(Errand::LookUpImages(queries))) => {
                    facts.images.extend(queries.into_keys().map(|query| (query, Ok(FoundImage::default()))));
                }
                Err(denied) => return Err(format!("{denied:?}")),
            }
        }
    }
}

/// Deploys a wish to a new swarm that has its external networks.
fn plan(mut wish: StackWish) -> Result<(), String> {
    let mut swarm = Swarm::new();
    let attached =
        wish.services.values().flat_map(|service| service.spec.networks()).map(|network| network.target.clone());
    let mut external: std::collections::BTreeSet<String> = attached.collect();
    external.retain(|name| {
        wish.networks.iter().all(|own| own.name != *name) && !["host", "bridge"].contains(&name.as_str())
    });
    external.iter().try_for_each(|name| swarm.create_network(name))?;
    for files in wish.services.values_mut().flat_map(|service| &mut service.files) {
        if matches!(&files.archive, ArchiveWish::Bytes(bytes) if !skep_model::shipped::fits_a_config(&bytes.0)) {
            files.archive = ArchiveWish::Layer(format!("sha256:{}", "a".repeat(64)));
        }
    }
    swarm.write(&Intent::Deploy(Box::new(Deployment::new(wish, "root"))))
}

fn projects(corpus: &str) -> Vec<(String, Vec<String>)> {
    let Ok(list) = fs::read(format!("{corpus}/projects.json")) else {
        return Disk.list(corpus).unwrap().into_iter().map(|name| (name, Vec::new())).collect();
    };
    let project = |entry: Value| {
        (entry["dir"].as_str().unwrap().to_owned(), serde_json::from_value(entry["files"].clone()).unwrap())
    };
    serde_json::from_slice::<Vec<Value>>(&list).unwrap().into_iter().map(project).collect()
}

#[test]
fn the_door_admits_a_stack_with_every_kind_of_object() {
    let compose =
        include_str!("stock/stack.yaml").replace("theirs: { external: true }", "theirs: { file: stack.yaml }");
    let compose = compose.replace("- kept:/kept:nocopy", "- ./stack.yaml:/seed");
    assert_eq!(plan(of_files(&folder(&compose, &[("stack.yaml", "text")])).wish), Ok(()));
}

#[test]
#[ignore = "needs a folder of projects in SKEP_CORPUS"]
fn nearly_all_projects_of_a_corpus_get_a_plan() {
    let corpus = std::env::var("SKEP_CORPUS").expect("SKEP_CORPUS");
    let (mut loaded, mut translated, mut planned) = (0, 0, 0);
    for (name, files) in projects(&corpus) {
        let options = Options { files, name: Some("p".into()), ..Options::in_folder(&format!("{corpus}/{name}")) };
        if skep_compose::load(&Disk, &options).is_err() {
            continue;
        }
        loaded += 1;
        let outcome = run(&Disk, &Request { options, ..Request::default() }).map_err(|problem| {
            assert!(problem.excerpt.is_some(), "{name}: no line is shown: {problem}");
            problem.to_string()
        });
        translated += usize::from(outcome.is_ok());
        match outcome
            .and_then(|(_, translation)| plan(translation.wish).map_err(|reason| format!("the door: {reason}")))
        {
            Ok(()) => planned += 1,
            Err(reason) => println!("{name}: {reason}"),
        }
    }
    println!("{loaded} projects load, {translated} are translated, {planned} get a plan");
    assert!(loaded > 0 && planned * 100 >= loaded * 98);
}
