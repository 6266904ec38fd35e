//! Generates docs/contributing/conformance.md, the page that says which features of Docker work in skep. The page is
//! made from comments in the end-to-end tests, grouped by command.
//!
//! Each such comment stands beside the assertion that proves it: `// conformance: works | docker run --rm | note`.
//! Instead of `works`, the comment may say `differs`, and the note then describes the difference. Or it may say
//! `absent`, and the note then has the error that the test expects.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

const FOLDER: &str = "crates/dev/e2e/tests";
const FILE: &str = "docs/contributing/conformance.md";

/// The page's sections, and the beginnings of the statements in each. The first match counts.
const SECTIONS: &[(&str, &[&str])] = &[
    ("docker run", &["docker run"]),
    (
        "Other commands for containers and volumes",
        &[
            "docker attach",
            "docker commit",
            "docker cp",
            "docker create",
            "docker diff",
            "docker exec",
            "docker export",
            "docker inspect",
            "docker logs",
            "docker pause",
            "docker ps",
            "docker rm ",
            "docker start",
            "docker stats",
            "docker stop",
            "docker top",
            "docker update",
            "docker volume",
            "docker wait",
        ],
    ),
    (
        "Images and registries",
        &[
            "docker history",
            "docker image",
            "docker import",
            "docker login",
            "docker pull",
            "docker push",
            "docker rmi",
            "docker save",
            "docker search",
            "docker tag",
        ],
    ),
    ("Builds", &["docker build"]),
    ("Networks", &["docker network"]),
    ("docker service create", &["docker service create"]),
    ("docker service update", &["docker service update"]),
    ("Other commands for services", &["docker service"]),
    ("Stacks", &["docker stack"]),
    ("Secrets and configs", &["docker secret", "docker config"]),
    ("Nodes", &["docker node"]),
    ("The swarm", &["docker swarm"]),
    ("The daemon", &["dockerd", "docker info", "docker version", "docker events"]),
    ("The API", &["API", "GET "]),
];

/// The section of statements that begin with no command.
const BEHAVIOUR: &str = "Several managers, failures and maintenance";

struct Statement {
    verdict: String,
    note: String,
    test: String,
}

/// Returns the files of the tests, each with its module's path. A subject is a file, or a folder of files.
fn test_files(root: &Path) -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let stem = |path: &Path| path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(root.join(FOLDER))? {
        let subject = entry?.path();
        if !subject.is_dir() {
            files.insert(stem(&subject), subject);
            continue;
        }
        for module in std::fs::read_dir(&subject)? {
            let module = module?.path();
            let path = format!("{}::{}", stem(&subject), stem(&module));
            files.insert(path.trim_end_matches("::mod").to_owned(), module);
        }
    }
    files.retain(|_, path| path.extension().is_some_and(|extension| extension == "rs"));
    Ok(files)
}

fn function(line: &str) -> Option<&str> {
    line.strip_prefix("fn ")?.split('(').next()
}

fn statements(root: &Path) -> anyhow::Result<BTreeMap<String, Statement>> {
    let mut all = BTreeMap::new();
    for (file, path) in &test_files(root)? {
        let text = std::fs::read_to_string(path)?;
        let mut test = String::new();
        for (number, indented) in text.lines().enumerate() {
            let line = indented.trim();
            // A statement that is not inside a function is about the next one.
            let is_above = indented.starts_with("// conformance:");
            if let Some(name) = if is_above { text.lines().skip(number).find_map(function) } else { function(line) } {
                name.clone_into(&mut test);
            }
            let Some(statement) = line.strip_prefix("// conformance:") else { continue };
            let parts: Vec<&str> = statement.split('|').map(str::trim).collect();
            let [verdict @ ("works" | "differs" | "absent"), what, ..] = parts[..] else {
                bail!("{}: `{line}` is not `works|differs|absent | what | note`", path.display());
            };
            let note = parts.get(2).copied().unwrap_or_default().to_owned();
            if verdict != "works" && note.is_empty() {
                bail!("{}: `{line}` must say what is different", path.display());
            }
            let statement = Statement { verdict: verdict.into(), note, test: format!("{file}::{test}") };
            if all.insert(what.to_owned(), statement).is_some() {
                bail!("{}: {what} is stated twice", path.display());
            }
        }
    }
    Ok(all)
}

/// The section a statement belongs to, or `None` if it begins with a docker command that no section names.
fn section(what: &str) -> Option<&'static str> {
    let named = SECTIONS.iter().find(|(_, beginnings)| beginnings.iter().any(|b| what.starts_with(b)));
    match named {
        Some((title, _)) => Some(title),
        None if what.starts_with("docker ") => None,
        None => Some(BEHAVIOUR),
    }
}

fn page(statements: &BTreeMap<String, Statement>) -> anyhow::Result<String> {
    let mut sections: BTreeMap<&str, Vec<(&String, &Statement)>> = BTreeMap::new();
    for (what, statement) in statements {
        let Some(title) = section(what) else {
            bail!("no section for `{what}`: add its command to SECTIONS in xtask/src/conformance.rs")
        };
        sections.entry(title).or_default().push((what, statement));
    }
    let mut text = String::from(
        "# Conformance\n\nHow skep compares with Docker, command by command. Each line is asserted by the end-to-end test that it \
         names.\n`cargo xtask conformance` writes this page from the tests; do not edit it.\n\n\
         | | works | differs | absent |\n|---|---|---|---|\n",
    );
    let mut tables = String::new();
    let mut total = [0; 3];
    for title in SECTIONS.iter().map(|(title, _)| *title).chain([BEHAVIOUR]) {
        let Some(rows) = sections.get(title) else { continue };
        let counts = ["works", "differs", "absent"].map(|v| rows.iter().filter(|(_, c)| c.verdict == v).count());
        let anchor = title.to_lowercase().replace(',', "").replace(' ', "-");
        writeln!(text, "| [{title}](#{anchor}) | {} | {} | {} |", counts[0], counts[1], counts[2])?;
        for (sum, count) in total.iter_mut().zip(counts) {
            *sum += count;
        }
        writeln!(tables, "\n## {title}\n\n| | | note | asserted by |\n|---|---|---|---|")?;
        for (what, statement) in rows {
            let verdict =
                if statement.verdict == "works" { "works".into() } else { format!("**{}**", statement.verdict) };
            writeln!(tables, "| `{what}` | {verdict} | {} | `{}` |", statement.note, statement.test)?;
        }
    }
    writeln!(text, "| all | {} | {} | {} |", total[0], total[1], total[2])?;
    Ok(text + &tables)
}

pub(crate) fn run(check: bool) -> anyhow::Result<()> {
    let root = cargo_metadata::MetadataCommand::new().no_deps().exec()?.workspace_root.into_std_path_buf();
    let statements = statements(&root)?;
    let text = page(&statements)?;
    let path = root.join(FILE);
    if check {
        let there =
            std::fs::read_to_string(&path).with_context(|| format!("{FILE} is missing: cargo xtask conformance"))?;
        if there != text {
            bail!("{FILE} is out of date: cargo xtask conformance");
        }
        return Ok(());
    }
    std::fs::write(&path, text)?;
    println!("{FILE}: {} lines", statements.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_grouped_by_command() {
        assert_eq!(section("docker service create --init"), Some("docker service create"));
        assert_eq!(section("docker service logs"), Some("Other commands for services"));
        assert_eq!(section("tasks of a dead host run elsewhere"), Some(BEHAVIOUR));
        assert_eq!(section("docker frobnicate"), None);
    }
}
