//! Generates `docker` commands on images, runs the commands, and records the effect of each command.
//!
//! Image ids differ between daemons, so the record numbers the images in the order of their appearance. `{2}` stands
//! for the id of the third image, and `{2:short}` for the first 12 digits of that id.

use serde_json::Value;
use skep_e2e::build::Context;

use super::generator::Random;

const NAMES: [&str; 5] = ["shop", "shop:1", "shop:2", "shop-db:1", "lab.invalid/team/db:1"];
const LABELS: [&str; 2] = ["tier=web", "tier=db"];
const CONTAINERS: [&str; 3] = ["one", "two", "three"];
const ARCHIVES: [&str; 2] = ["../a.tar", "../b.tar"];
/// The root file system that is imported. The caller writes it.
pub(super) const ROOT_TAR: &str = "../root.tar";

struct Image {
    number: usize,
    tags: Vec<String>,
}

/// A sequence of commands on one daemon. Its choices depend on the seed and on the daemon's state.
pub(super) struct Sequence<'a> {
    client: &'a Context<'a>,
    seed: u64,
    random: Random,
    /// The ids of all images so far, without `sha256:`.
    ids: Vec<String>,
    images: Vec<Image>,
    containers: Vec<&'static str>,
    archives: Vec<&'static str>,
}

impl<'a> Sequence<'a> {
    /// Returns a line for each command: its words, its exit status, its output, and the images after it. Leaves no
    /// image or container.
    pub(super) fn run(client: &'a Context<'a>, seed: u64, length: usize) -> Vec<String> {
        let (ids, images, containers, archives) = Default::default();
        let mut sequence = Self { client, seed, random: Random(seed), ids, images, containers, archives };
        let mut lines = Vec::new();
        for _ in 0..length {
            let command = sequence.choose();
            lines.push(sequence.perform(&command));
        }
        lines.push(sequence.perform(&format!("rm -f {}", CONTAINERS.join(" "))));
        lines.push(sequence.perform("image prune -af"));
        lines
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len())].clone()
    }

    /// A name of an image. Most exist.
    fn image(&mut self) -> String {
        let image = &self.images[self.random.below(self.images.len())];
        let (number, tags) = (image.number, image.tags.clone());
        match self.random.below(12) {
            0 => self.one_of(&NAMES).to_owned(),
            1 => format!("{{{}}}", self.random.below(self.ids.len())),
            2..=7 if !tags.is_empty() => self.one_of(&tags),
            choice if choice % 2 == 0 => format!("{{{number}}}"),
            _ => format!("{{{number}:short}}"),
        }
    }

    /// The name for a new image, after `flag`; now and then none.
    fn new_name(&mut self, flag: &str) -> String {
        if self.random.below(4) == 0 { String::new() } else { format!("{flag} {}", self.one_of(&NAMES)) }
    }

    fn choose(&mut self) -> String {
        loop {
            let kind = if self.images.is_empty() { 0 } else { self.random.below(30) };
            if let Some(command) = self.command(kind) {
                return command.split_whitespace().collect::<Vec<_>>().join(" ");
            }
        }
    }

    /// Returns `None` if the state has nothing for this kind of command.
    fn command(&mut self, kind: usize) -> Option<String> {
        Some(match kind {
            0 | 1 => format!("import --change LABEL~{} {ROOT_TAR} {}", self.one_of(&LABELS), self.new_name("")),
            2..=4 => format!("tag {} {}", self.image(), self.one_of(&NAMES)),
            5..=9 => format!(
                "rmi {} {}",
                self.one_of(&["", "", "", "-f", "-f", "--no-prune", "-f --no-prune"]),
                self.image()
            ),
            10..=12 => {
                let name = self.one_of(&CONTAINERS);
                if self.containers.contains(&name) {
                    return Some(format!("rm -f {name}"));
                }
                let verb = self.one_of(&["create", "create", "run -d"]);
                format!("{verb} --name {name} --pull never --net none {} sleep 1000", self.image())
            }
            13..=16 if !self.containers.is_empty() => {
                let container = self.one_of(&self.containers.clone());
                format!("commit {} {container} {}", self.one_of(&["", "--change LABEL~tier=db"]), self.new_name(""))
            }
            17..=19 => {
                // A base that is missing would be looked for at a registry.
                let base = &self.images[self.random.below(self.images.len())];
                let (tag, number) = (base.tags.first()?.clone(), base.number);
                // The same base gives the same image again, from the cache.
                self.client.write("stamp", &format!("{} {number}", self.seed));
                self.client.write("Dockerfile", &format!("FROM {tag}\nCOPY stamp /stamp\n"));
                format!("build -q --label base={number} {} .", self.new_name("-t"))
            }
            20 | 21 => {
                let second = if self.random.below(2) == 0 { String::new() } else { self.image() };
                format!("save -o {} {} {second}", self.one_of(&ARCHIVES), self.image())
            }
            22 | 23 if !self.archives.is_empty() => format!("load -q -i {}", self.one_of(&self.archives.clone())),
            24 | 25 => {
                let filter = self.one_of(&[
                    "",
                    "",
                    "label=tier=db",
                    "label!=tier=db",
                    "label=base",
                    "until=1h",
                    "until=2100-01-01",
                ]);
                let flag = if filter.is_empty() { "" } else { "--filter" };
                format!("image prune {} {flag} {filter}", self.one_of(&["-f", "-af"]))
            }
            26 | 27 => {
                let filter = match self.random.below(4) {
                    0 => format!("{}={}", self.one_of(&["before", "since"]), self.image()),
                    1 => format!("reference={}", self.one_of(&["shop", "shop*", "*:1", "*/*/db", "shop:[12]"])),
                    2 => format!("dangling={}", self.one_of(&[true, false])),
                    _ => self.one_of(&["label=tier", "label=tier=web", "until=1h", "until=2100-01-01"]).to_owned(),
                };
                format!("images {} --filter {filter} --format {{{{.ID}}}}={{{{.Tag}}}}", self.one_of(&["", "-a"]))
            }
            28 => format!("image inspect -f {{{{.Id}}}}{{{{.RepoTags}}}}{{{{.Config.Labels}}}} {}", self.image()),
            29 => format!("history -q --no-trunc {}", self.image()),
            _ => return None,
        })
    }

    /// `~` in a command is a space within a word.
    fn perform(&mut self, command: &str) -> String {
        let mut line = command.to_owned();
        for (number, id) in self.ids.iter().enumerate() {
            line = line.replace(&format!("{{{number}}}"), &format!("sha256:{id}"));
            line = line.replace(&format!("{{{number}:short}}"), &id[..12]);
        }
        let output = self.client.command("").args(line.split(' ').map(|word| word.replace('~', " "))).output();
        let ran = skep_e2e::Ran::new(line, output.expect("docker runs"));
        let words: Vec<&str> = command.split(' ').collect();
        let mentioned = |name: &&str| ran.code == 0 && words.contains(name);
        match words[0] {
            "create" | "run" => self.containers.extend(CONTAINERS.into_iter().filter(mentioned)),
            "rm" => self.containers.retain(|name| !mentioned(name)),
            "save" => self.archives.extend(ARCHIVES.into_iter().filter(mentioned)),
            _ => {}
        }
        let state = self.look();
        format!("{command} => {} [{}] {state}", ran.code, self.comparable(&ran.stdout, words[0]))
    }

    /// Reads the daemon's images, and returns each with its parent and its tags.
    fn look(&mut self) -> String {
        let listed = self.client.lab.api("GET", "/v1.51/images/json?all=1", &Value::Null).1;
        let mut listed = listed.as_array().expect("a list of images").clone();
        listed.retain(|image| image["Labels"].get("skep.builtin").is_none());
        let mut shown = Vec::new();
        self.images.clear();
        for image in &listed {
            let id = image["Id"].as_str().expect("an id").trim_start_matches("sha256:");
            if !self.ids.iter().any(|known| known == id) {
                self.ids.push(id.to_owned());
            }
            let number = self.ids.iter().position(|known| known == id).expect("it was added");
            let tags: Vec<String> = serde_json::from_value(image["RepoTags"].clone()).expect("tags");
            let parent = image["ParentId"].as_str().filter(|id| !id.is_empty()).map(|id| format!("<{id}"));
            shown.push((number, format!("{{{number}}}{}={}", parent.unwrap_or_default(), tags.join(","))));
            self.images.push(Image { number, tags });
        }
        self.images.sort_by_key(|image| image.number);
        shown.sort();
        self.with_numbers(&Vec::from_iter(shown.into_iter().map(|(_, text)| text)).join(" "))
    }

    fn with_numbers(&self, text: &str) -> String {
        self.ids.iter().enumerate().fold(text.to_owned(), |text, (number, id)| {
            text.replace(&format!("sha256:{id}"), &format!("{{{number}}}")).replace(&id[..12], &format!("{{{number}}}"))
        })
    }

    /// Keeps the lines about images and their names. The ids of layers and containers, and sizes, differ.
    fn comparable(&self, output: &str, verb: &str) -> String {
        let output = self.with_numbers(output);
        let is_about_name =
            |line: &str| line.to_lowercase().starts_with("untagged: ") || line.starts_with("Loaded image: ");
        let mut lines = Vec::from_iter(output.lines().filter(|line| line.contains('{') || is_about_name(line)));
        // Whether dockerd prints these depends on which image it has loaded last.
        lines.retain(|line| !line.starts_with("Loaded image ID"));
        // dockerd prunes, lists and loads in no fixed order.
        if matches!(verb, "image" | "images" | "load") {
            lines.sort_unstable();
        }
        lines.join("; ")
    }
}
