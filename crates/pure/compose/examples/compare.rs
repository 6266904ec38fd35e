//! Compares skep's Compose file loader with the real Docker Compose, whose path is in `SKEP_COMPOSE_ORACLE`.
//!
//! `cargo run -p skep-compose --example compare -- PATH [ANSWERS]`
//!
//! `PATH` is a folder or a file of cases (see `tests/loader/case.rs`). In a folder, `projects.json` may list the
//! projects as `[{"dir": "…", "files": ["…"]}]`; without that file, every folder that has a Compose file with a default
//! name counts as a project. Docker Compose's output is cached in the folder `ANSWERS`, which must be emptied when a
//! project's files change.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

#[path = "../tests/loader/case.rs"]
mod case;
#[path = "../tests/loader/disk.rs"]
mod disk;
#[path = "../tests/loader/oracle.rs"]
mod oracle;

use case::Case;
use oracle::{Oracle, Verdict};

const FLAGS: &str = "-p p --profile *";

fn main() -> io::Result<ExitCode> {
    let mut arguments = env::args_os().skip(1).map(PathBuf::from);
    let path = arguments.next().ok_or_else(|| io::Error::other("usage: compare PATH [ANSWERS]"))?.canonicalize()?;
    let mut oracle = Oracle::find()?;
    oracle.answers = arguments.next();
    oracle.answers.iter().try_for_each(fs::create_dir_all)?;

    let cases = if path.is_dir() { projects(&path)? } else { Case::parse_all(&fs::read_to_string(&path)?) };
    let (mut equal, mut refused, mut different) = (0, 0, 0);
    for case in &cases {
        let verdict =
            if path.is_dir() { oracle.compare_in(Path::new(&case.title), case) } else { oracle.compare(case) };
        match verdict? {
            Verdict::Equal => equal += 1,
            Verdict::BothRefuse => refused += 1,
            Verdict::Differs(how) => {
                different += 1;
                println!("=== {}\n{how}", case.title);
            }
        }
    }
    println!("{} projects: {equal} equal, {refused} refused by both, {different} different", cases.len());
    Ok(if different == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the projects in a folder. The title of each is its path.
fn projects(folder: &Path) -> io::Result<Vec<Case>> {
    let mut cases = Vec::new();
    if let Ok(listing) = fs::read(folder.join("projects.json")) {
        for project in serde_json::from_slice::<Vec<serde_json::Value>>(&listing)? {
            let mut case = Case::new(&folder.join(project["dir"].as_str().unwrap_or(".")).to_string_lossy(), FLAGS);
            for file in project["files"].as_array().into_iter().flatten().filter_map(|file| file.as_str()) {
                case.flags.extend(["-f".to_owned(), file.to_owned()]);
            }
            cases.push(case);
        }
        return Ok(cases);
    }
    let names = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
    if names.iter().any(|name| folder.join(name).exists()) {
        cases.push(Case::new(&folder.to_string_lossy(), FLAGS));
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            cases.extend(projects(&entry.path())?);
        }
    }
    Ok(cases)
}
