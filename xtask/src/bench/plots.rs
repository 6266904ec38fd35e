//! Uses gnuplot to plot how benchmark results grow with the size of the test, such as the number of hosts.
//!
//! The points come from the results whose names have the form `<benchmark>_<size>_<measured cost>`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use super::scale::TASKS_PER_WORKER;
use super::{Figures, median};

const PANEL_PIXELS: (usize, usize) = (330, 260);

struct Plot {
    part: &'static str,
    /// Label of the horizontal axis, and name of the file.
    against: &'static str,
    /// Units of that axis for each of the part's size.
    factor: u32,
    /// The cost and the title of each panel.
    panels: &'static [(&'static str, &'static str)],
}

const PLOTS: [Plot; 3] = [
    Plot {
        part: "hosts",
        against: "hosts",
        factor: 1,
        panels: &[("ms_of_a_core_per_task", "a task costs all hosts (ms)"), ("up_s", "all are up and joined (s)")],
    },
    Plot {
        part: "scale",
        against: "tasks",
        factor: TASKS_PER_WORKER,
        panels: &[
            ("leader_mib", "the leader's memory (MiB)"),
            ("leader_at_rest_core_percent", "the leader at rest (% of a core)"),
            ("list_tasks_s", "a list of all tasks (s)"),
        ],
    },
    Plot {
        part: "start",
        against: "services",
        factor: 1,
        panels: &[("running_ms", "a container runs (ms)"), ("answered_ms", "it has ended after a request (ms)")],
    },
];

/// Draws the plots that `figures` has points for.
pub(super) fn draw(figures: &Figures, folder: &Path) -> anyhow::Result<()> {
    for plot in PLOTS.iter().filter(|plot| plot.panels.iter().all(|(cost, _)| !plot.points(figures, cost).is_empty())) {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
        let started = Command::new("gnuplot").current_dir(folder).stdin(Stdio::piped()).spawn();
        let mut gnuplot = started.context("cannot start gnuplot: install the package gnuplot-nox")?;
        gnuplot.stdin.take().context("gnuplot has no input")?.write_all(plot.script(figures)?.as_bytes())?;
        ensure!(gnuplot.wait()?.success(), "gnuplot could not draw {}.svg", plot.against);
    }
    Ok(())
}

impl Plot {
    fn points(&self, figures: &Figures, cost: &str) -> BTreeMap<u32, f64> {
        let size = |name: &str| name.strip_prefix(self.part)?.strip_suffix(cost)?.trim_matches('_').parse::<u32>().ok();
        figures.iter().filter_map(|(name, values)| Some((size(name)? * self.factor, median(values)))).collect()
    }

    fn script(&self, figures: &Figures) -> anyhow::Result<String> {
        let (against, columns) = (self.against, self.panels.len());
        let (width, height) = (PANEL_PIXELS.0 * columns, PANEL_PIXELS.1);
        let mut script = format!(
            "set terminal svg size {width},{height} font 'sans-serif,12' noenhanced background 'white'
            set output '{against}.svg'; set multiplot layout 1,{columns}
            unset key; set grid; set border 3; set tics nomirror; set rmargin 6
            set xlabel '{against}'; set format x '%.0f'; set xtics rotate by -30\n"
        );
        for (cost, title) in self.panels {
            writeln!(script, "set title \"{title}\"")?;
            writeln!(script, "plot [0:*] [0:*] '-' with linespoints linewidth 2 pointtype 7 linecolor '#b8740a'")?;
            self.points(figures, cost).iter().try_for_each(|(size, value)| writeln!(script, "{size} {value}"))?;
            writeln!(script, "e")?;
        }
        Ok(script)
    }
}
