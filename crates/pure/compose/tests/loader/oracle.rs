//! The test oracle: runs the real Docker Compose on a project, and compares its output with the loader's result.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

use serde_json::Value;

use crate::case::Case;
use crate::disk::Disk;

/// Stands for the project's parent folder in a stored answer.
const PLACE: &str = "<PLACE>";

pub(crate) struct Oracle {
    program: PathBuf,
    /// Folder in which answers are kept for the next run.
    pub(crate) answers: Option<PathBuf>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    Equal,
    BothRefuse,
    Differs(String),
}

impl Oracle {
    pub(crate) fn find() -> io::Result<Oracle> {
        let missing = "this test needs docker-compose 5.5.1, with its path in SKEP_COMPOSE_ORACLE. Run \
                       `./test with_compose::`, which installs that program";
        let program = env::var_os("SKEP_COMPOSE_ORACLE").map(PathBuf::from).filter(|program| program.is_file());
        let program = program.ok_or_else(|| io::Error::other(missing))?.canonicalize()?;
        Ok(Oracle { program, answers: None })
    }

    /// Writes the files of a case into a temporary folder, and compares there.
    pub(crate) fn compare(&self, case: &Case) -> io::Result<Verdict> {
        let place = tempfile::tempdir()?;
        let folder = place.path().canonicalize()?.join("p");
        case.write(&folder)?;
        self.compare_in(&folder, case)
    }

    pub(crate) fn compare_in(&self, folder: &Path, case: &Case) -> io::Result<Verdict> {
        let theirs = self.answer(folder, case)?;
        let ours = skep_compose::load(&Disk { variables: &case.variables }, &case.options(&folder.to_string_lossy()));
        Ok(match (ours, serde_json::from_str::<Value>(&theirs)) {
            (Err(_), Err(_)) => Verdict::BothRefuse,
            (Err(problem), Ok(_)) => Verdict::Differs(format!("only skep refuses: {problem}")),
            (Ok(_), Err(_)) => Verdict::Differs(format!("only Compose refuses: {theirs}")),
            (Ok(project), Ok(theirs)) => {
                let mut differences = Vec::new();
                differ("", Some(&serde_json::from_str(&project.to_json())?), Some(&theirs), &mut differences);
                if differences.is_empty() { Verdict::Equal } else { Verdict::Differs(differences.join("\n")) }
            }
        })
    }

    /// Returns the JSON that Compose prints, or the start of its error.
    fn answer(&self, folder: &Path, case: &Case) -> io::Result<String> {
        let place = folder.parent().unwrap_or(folder).to_string_lossy();
        let mut hasher = DefaultHasher::new();
        case.hash(&mut hasher);
        let stored = self.answers.as_ref().map(|answers| answers.join(format!("{:016x}", hasher.finish())));
        if let Some(answer) = stored.as_ref().and_then(|path| fs::read_to_string(path).ok()) {
            return Ok(answer.replace(PLACE, &place));
        }
        let output = Command::new(&self.program)
            .args(&case.flags)
            .args(["config", "--format", "json"])
            .current_dir(folder)
            .env_clear()
            .envs(case.variables.iter().cloned())
            .stdin(Stdio::null())
            .output()?;
        let answer = if output.status.success() {
            String::from_utf8_lossy(&output.stdout).into_owned()
        } else {
            let errors = String::from_utf8_lossy(&output.stderr);
            errors.lines().filter(|line| !line.contains("level=warning")).take(2).collect::<Vec<_>>().join(" ")
        };
        if let Some(path) = stored {
            fs::write(path, answer.replace(&*place, PLACE))?;
        }
        Ok(answer)
    }
}

fn differ(path: &str, ours: Option<&Value>, theirs: Option<&Value>, differences: &mut Vec<String>) {
    match (ours, theirs) {
        (Some(Value::Object(ours)), Some(Value::Object(theirs))) => {
            for key in ours.keys().chain(theirs.keys().filter(|key| !ours.contains_key(*key))) {
                differ(&format!("{path}.{key}"), ours.get(key), theirs.get(key), differences);
            }
        }
        (Some(Value::Array(ours)), Some(Value::Array(theirs))) if ours.len() == theirs.len() => {
            for (index, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
                differ(&format!("{path}[{index}]"), Some(ours), Some(theirs), differences);
            }
        }
        (Some(Value::Number(ours)), Some(Value::Number(theirs))) if ours.as_f64() == theirs.as_f64() => {}
        _ if ours == theirs => {}
        _ => {
            let shown = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
            differences.push(format!("{path}: skep has {}, Compose has {}", shown(ours), shown(theirs)));
        }
    }
}
