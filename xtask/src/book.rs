//! `cargo xtask book`: builds the manual as a website with search. The site's table of contents is made from
//! docs/README.md and docs/contributing/README.md.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};

/// mdBook's default would rename each README.md, and break the links to it.
const SETTINGS: &str = "[book]\ntitle = 'skep'\n[build]\ncreate-missing = false\nuse-default-preprocessors = false\n\
                        [output.html]\nno-section-label = true\nfold.enable = true\n";
const DECISIONS: &str = "docs/contributing/adr/";

pub(crate) fn run() -> anyhow::Result<()> {
    let metadata = cargo_metadata::MetadataCommand::new().no_deps().exec()?;
    let (root, site) = (metadata.workspace_root, metadata.target_directory.join("book"));
    let work = tempfile::tempdir()?;
    let source = work.path().join("src");
    fs::create_dir(&source)?;
    let copy = Command::new("sh")
        .args(["-c", r#"cp -r --parents *.md docs crates/faces/dashboard/README.md "$0""#])
        .arg(&source)
        .current_dir(&root)
        .status()?;
    ensure!(copy.success(), "cannot copy the pages");
    let link = |page: &str| {
        let text = fs::read_to_string(source.join(page)).with_context(|| format!("cannot read {page}"))?;
        anyhow::Ok(format!("[{}]({page})\n", text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(page)))
    };
    let files = source.join(DECISIONS).read_dir()?.flatten();
    let records = BTreeSet::from_iter(files.map(|file| format!("{DECISIONS}{}", file.file_name().display())));
    let records = records.iter().map(|page| link(page)).collect::<anyhow::Result<Vec<_>>>()?;
    let list = format!("# Decisions\n\n- {}", records.join("- ").replace(DECISIONS, ""));
    fs::write(source.join(DECISIONS).join("index.md"), list)?;

    let mut summary = link("README.md")? + &link("docs/README.md")?;
    let mut listed = BTreeSet::from(["README.md".to_owned(), "docs/README.md".to_owned()]);
    for folder in ["docs", "docs/contributing"] {
        for line in fs::read_to_string(root.join(folder).join("README.md"))?.lines() {
            let subject = line.split('|').nth(1).filter(|cell| line.contains("](") && !cell.contains("]("));
            if let Some((_, part)) = line.split_once("## ") {
                summary += &format!("\n# {part}\n\n");
            } else if let Some(subject) = subject {
                summary += &format!("- [{}]()\n", subject.trim());
            }
            for target in line.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()) {
                let path = format!("{folder}/{target}").replace("contributing/../", "").replace("docs/../", "");
                let page = if path == DECISIONS { format!("{path}index.md") } else { path.clone() };
                if !listed.insert(page.clone()) {
                    continue;
                }
                summary += &format!("{}{}", if subject.is_some() { "  - " } else { "" }, link(&page)?);
                if path == DECISIONS {
                    summary += &format!("    - {}", records.join("    - "));
                }
            }
        }
    }
    fs::write(source.join("SUMMARY.md"), format!("{summary}- {}", link("crates/faces/dashboard/README.md")?))?;
    fs::write(work.path().join("book.toml"), SETTINGS)?;
    let built = Command::new("mdbook").args(["build", "--dest-dir", site.as_str()]).arg(work.path()).status();
    ensure!(built.context("mdbook is missing: cargo install mdbook")?.success(), "mdbook has failed");
    println!("{site}/index.html");
    Ok(())
}
