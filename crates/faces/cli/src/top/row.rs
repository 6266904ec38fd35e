//! A table row of `skep top`: its cells, the object that it stands for, and the formatting of its numbers.

use skep_model::monitoring::usage::Usage;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Kind {
    #[default]
    None,
    Stack,
    Service,
    Task,
    Node,
    Container,
    Volume,
    /// Its name is that of its volume.
    Snapshot,
    Secret,
    Config,
}

/// The object of a row.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Target {
    pub(super) kind: Kind,
    pub(super) id: String,
    pub(super) name: String,
    /// For a container.
    pub(super) node: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Row {
    pub(super) target: Target,
    pub(super) cells: Vec<String>,
    pub(super) usage: Usage,
    pub(super) is_unwell: bool,
}

impl Row {
    /// The first cell is the name.
    pub(super) fn new(kind: Kind, id: &str, cells: &[&str]) -> Self {
        let target = Target { kind, id: id.to_owned(), name: cells[0].to_owned(), node: None };
        Self { target, cells: cells.iter().map(|it| (*it).to_owned()).collect(), ..Self::default() }
    }

    pub(super) fn text(line: String) -> Self {
        Self { cells: vec![line], ..Self::default() }
    }
}

pub(super) fn bytes(value: f64) -> String {
    if value.is_nan() {
        return "-".to_owned();
    }
    let power = (value.max(1.0).log2() as usize / 10).min(4);
    format!("{:.*}{}", power.min(1), value / 1024_f64.powi(power as i32), ["B", "KiB", "MiB", "GiB", "TiB"][power])
}

pub(super) fn percent(part: f64, whole: f64) -> String {
    if (part / whole).is_finite() { format!("{:.1}%", 100.0 * part / whole) } else { "-".to_owned() }
}
