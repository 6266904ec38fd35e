//! Implements the flags `--format` and `--quiet`, which work as in the docker CLI.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;
use serde_json::Value;
use skep_model::services::template::{Scope, expand};
use skep_model::text::plain;

use crate::output::{Line, to_stdout};

#[derive(Args, Clone, Debug)]
pub struct Format {
    /// Output format: table, json, a Go template, or 'table TEMPLATE'
    #[arg(long, default_value = "table")]
    format: String,
}

#[derive(Args)]
pub struct List {
    #[command(flatten)]
    format: Format,
    /// Print only the first column, without its title
    #[arg(short, long, conflicts_with = "format")]
    quiet: bool,
}

impl Format {
    pub(crate) fn new(format: String) -> Self {
        Self { format }
    }

    pub(crate) fn for_people() -> Self {
        Self { format: "table".to_owned() }
    }

    pub(crate) fn is_for_people(&self) -> bool {
        matches!(&*self.format, "table" | "text")
    }

    pub(crate) fn report_lines(&self, result: &impl Serialize, lines: &[Line]) -> anyhow::Result<()> {
        self.report(result, || {
            to_stdout(lines);
            Ok(())
        })
    }

    /// Prints a result that has a layout of its own. A template gets each item of a list.
    pub fn report(&self, result: &impl Serialize, for_people: impl FnOnce() -> io::Result<()>) -> anyhow::Result<()> {
        match (&*self.format, serde_json::to_value(result)?) {
            ("table" | "text", _) => unless_reader_left(for_people()),
            ("json", value) => print(&format!("{value:#}\n")),
            (template, Value::Array(rows)) => print(&render(template, rows)?),
            (template, value) => print(&render(template, vec![value])?),
        }
    }
}

impl List {
    /// `columns` are the fields of the usual table.
    pub(crate) fn print(&self, columns: &[&str], rows: impl IntoIterator<Item: Serialize>) -> anyhow::Result<()> {
        self.print_values(columns, rows.into_iter().map(serde_json::to_value).collect::<Result<_, _>>()?)
    }

    /// Whether the usual table is printed, so that remarks may follow it.
    pub(crate) fn is_for_people(&self) -> bool {
        !self.quiet && self.format.format == "table"
    }

    pub(crate) fn print_values(&self, columns: &[&str], rows: Vec<Value>) -> anyhow::Result<()> {
        let fields = Vec::from_iter(columns.iter().map(|name| format!("{{{{.{name}}}}}")));
        print(&match &*self.format.format {
            _ if self.quiet => render(&fields[0], rows)?,
            "table" => render(&format!("table {}", fields.join("\t")), rows)?,
            "json" => rows.iter().map(|row| format!("{row}\n")).collect(),
            template => render(template, rows)?,
        })
    }
}

pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    unless_reader_left(io::stdout().write_all(text.as_bytes()))
}

/// A reader such as `head` may go away.
fn unless_reader_left(written: io::Result<()>) -> anyhow::Result<()> {
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

fn render(format: &str, mut rows: Vec<Value>) -> anyhow::Result<String> {
    anyhow::ensure!(
        format.contains("{{"),
        "invalid format {format:?}: use table, json or a template like '{{{{json .}}}}'"
    );
    rows.iter_mut().for_each(make_plain);
    let table = format.strip_prefix("table").map(str::trim_start);
    let template = table.unwrap_or(format).replace(r"\t", "\t").replace(r"\n", "\n") + "\n";
    let lines =
        rows.iter().map(|row| expand(&template, row)).collect::<Result<String, _>>().map_err(anyhow::Error::msg)?;
    if table.is_none() {
        return Ok(lines);
    }
    let mut table = tabwriter::TabWriter::new(Vec::new()).minwidth(7).padding(3);
    write!(table, "{}{lines}", expand(&template, &Titles).unwrap_or_default())?;
    Ok(String::from_utf8(table.into_inner()?)?)
}

/// Makes all texts safe for a terminal.
pub(crate) fn make_plain(value: &mut Value) {
    match value {
        Value::String(text) => *text = plain(text),
        Value::Array(items) => items.iter_mut().for_each(make_plain),
        Value::Object(members) => members.values_mut().for_each(make_plain),
        _ => {}
    }
}

/// The first row of a table: `.EntryPoint` is `ENTRY POINT`.
struct Titles;

impl Scope for Titles {
    fn field(&self, path: &[String]) -> Result<Value, String> {
        let letters = Vec::from_iter(path.concat().chars());
        let words = letters.chunk_by(|a, b| !(a.is_lowercase() && b.is_uppercase())).map(String::from_iter);
        Ok(Vec::from_iter(words).join(" ").to_uppercase().into())
    }

    fn call(&self, _: &str, arguments: &[Value]) -> Option<Result<String, String>> {
        Some(Ok(arguments.first()?.as_str()?.to_owned()))
    }

    fn has_loops(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_work_as_in_docker() {
        let show = |format| render(format, vec![serde_json::json!({ "EntryPoint": "a\t\x1b[2Jb", "IDs": [1, 2] })]);
        assert_eq!(
            show(r#"table {{.EntryPoint}}\t{{join .IDs ","}}"#).unwrap(),
            "ENTRY POINT   IDS\na b           1,2\n"
        );
        assert_eq!(show("{{range .IDs}}<{{.}}>{{end}} {{json .IDs}} {{index .IDs 1}}").unwrap(), "<1><2> [1,2] 2\n");
        assert!(show("{{.Name}}").unwrap_err().to_string().ends_with("there are: .EntryPoint .IDs"));
        assert!(show("yaml").is_err());
    }
}
