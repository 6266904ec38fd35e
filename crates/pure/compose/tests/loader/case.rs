//! A test case of the loader: a project's files, and the command line that loads them. The files in `cases/` hold many
//! cases each, in this format:
//!
//! ```text
//! === title | VARIABLE=value -f other.yaml
//! the text of compose.yaml
//! --- path/of/another/file
//! its text
//! ```
//!
//! As a shorthand, a file's text may begin with four spaces. It is then read as more keys of a predefined service `a`,
//! which has the image `x`.

use std::path::Path;
use std::{fs, io};

use skep_compose::Options;

pub(crate) const SERVICE_A: &str = "services:\n  a:\n    image: x\n";

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Case {
    pub(crate) title: String,
    pub(crate) variables: Vec<(String, String)>,
    /// Flags of `docker compose`, each followed by its value.
    pub(crate) flags: Vec<String>,
    /// Path and text of each file.
    pub(crate) files: Vec<(String, String)>,
}

impl Case {
    /// Returns a case without files. `words` are variables and flags, with spaces between them.
    pub(crate) fn new(title: &str, words: &str) -> Case {
        let mut case = Case { title: title.to_owned(), ..Case::default() };
        case.variables.push(("HOME".to_owned(), "/home/u".to_owned()));
        for word in words.split_whitespace() {
            match word.split_once('=') {
                Some((name, value)) => case.variables.push((name.to_owned(), value.to_owned())),
                None => case.flags.push(word.to_owned()),
            }
        }
        case
    }

    pub(crate) fn parse_all(text: &str) -> Vec<Case> {
        let mut cases: Vec<Case> = Vec::new();
        for line in text.lines() {
            if let Some(header) = line.strip_prefix("=== ") {
                let (title, words) = header.split_once(" | ").unwrap_or((header, ""));
                cases.push(Case::new(title, words));
                continue;
            }
            let Some(files) = cases.last_mut().map(|case| &mut case.files) else { continue };
            match (line.strip_prefix("--- "), files.last_mut()) {
                (Some(path), _) => files.push((path.to_owned(), String::new())),
                (None, Some((_, content))) => content.extend([line, "\n"]),
                (None, None) => files.push(("compose.yaml".to_owned(), format!("{line}\n"))),
            }
        }
        for (_, content) in cases.iter_mut().flat_map(|case| &mut case.files) {
            if content.starts_with("    ") {
                content.insert_str(0, SERVICE_A);
            }
        }
        cases
    }

    pub(crate) fn options(&self, folder: &str) -> Options {
        let values = |flag: &str| -> Vec<String> {
            self.flags.chunks(2).filter(|pair| pair[0] == flag).map(|pair| pair[1].clone()).collect()
        };
        Options {
            working_directory: folder.to_owned(),
            files: values("-f"),
            name: values("-p").pop(),
            profiles: values("--profile"),
            env_files: values("--env-file"),
            project_directory: values("--project-directory").pop(),
            ..Options::default()
        }
    }

    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        for (path, content) in &self.files {
            let path = folder.join(path);
            fs::create_dir_all(path.parent().unwrap_or(folder))?;
            fs::write(path, content)?;
        }
        Ok(())
    }
}
