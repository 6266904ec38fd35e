//! `skep logs`: the merged output of a stack's tasks.

use std::collections::BTreeSet;
use std::io::{self, Write};

use anyhow::Context;
use clap::Args;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use skep_model::monitoring::overview::{LogLine, StackDetail, Tone};
use skep_model::monitoring::timeline::TimelineEntry;

use super::members;
use crate::api::{Api, escaped, query};
use crate::complete;
use crate::output::{self, Line};

#[derive(Args)]
pub struct LogFlags {
    /// Services, named as in the Compose file [default: all]
    #[arg(value_name = "SERVICE", add = complete::services_of_stack())]
    pub(super) services: Vec<String>,
    /// Go on printing new lines
    #[arg(short, long)]
    follow: bool,
    /// Number of last lines of each task that `skep ps --all` lists [default: the newest 10,000 lines of all]
    #[arg(short = 'n', long, value_name = "LINES", value_parser = tail)]
    tail: Option<String>,
    /// Earliest time, such as 10m, 3d, 2026-01-02 or "2026-01-02 13:23"
    #[arg(long, value_name = "TIME", value_parser = crate::time::moment)]
    since: Option<String>,
    /// Latest time
    #[arg(long, value_name = "TIME", value_parser = crate::time::moment, conflicts_with = "follow")]
    until: Option<String>,
    /// Print only the lines that have this text, in any case
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Print the time of each line
    #[arg(short, long)]
    timestamps: bool,
    /// Do not print the task's name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Print no colours
    #[arg(long)]
    no_color: bool,
}

fn tail(text: &str) -> Result<String, std::num::ParseIntError> {
    if text == "all" { Ok(String::new()) } else { text.parse::<u64>().map(|lines| lines.to_string()) }
}

/// Returns the parameters that name the logs. A stack or service that is gone counts if the timeline knows it.
async fn sources(api: &Api, stack: &str, flags: &LogFlags) -> anyhow::Result<BTreeSet<(&'static str, String)>> {
    let has_existed = async |name: &str| {
        let path = format!("/skep/timeline{}", query(&[("subject", name), ("kind", "service"), ("limit", "1")]));
        api.get::<Vec<TimelineEntry>>(&path).await.is_ok_and(|entries| !entries.is_empty())
    };
    let members = match api.get::<StackDetail>(&super::path(stack)).await {
        Err(_) if !flags.follow && has_existed(stack).await => Vec::new(),
        detail => detail?.services,
    };
    let mut sources = BTreeSet::from_iter(flags.services.is_empty().then(|| ("stack", stack.to_owned())));
    for name in &flags.services {
        // `skep run --detach` prints a full name.
        let former = format!("{stack}_{}", name.strip_prefix(&format!("{stack}_")).unwrap_or(name));
        let full_name = match members::find(stack, &members, name) {
            Err(_) if api.get::<serde_json::Value>(&format!("/services/{}", escaped(&former))).await.is_ok() => former,
            Err(_) if has_existed(&former).await => former,
            found => found?.service.name.clone(),
        };
        sources.insert(("service", full_name));
    }
    Ok(sources)
}

pub(super) async fn run(api: &Api, stack: &str, flags: LogFlags) -> anyhow::Result<()> {
    let sources = sources(api, stack, &flags).await?;
    let tail = flags.tail.unwrap_or_default();
    let common = [
        ("follow", if flags.follow { "1" } else { "" }),
        ("tail", &tail),
        ("limit", "10000"),
        ("until", flags.until.as_deref().unwrap_or_default()),
        ("since", flags.since.as_deref().unwrap_or_default()),
        ("search", flags.search.as_deref().unwrap_or_default()),
    ];
    let paths = Vec::from_iter(
        sources
            .iter()
            .map(|(kind, name)| format!("/skep/logs{}", query(&[&[(*kind, name.as_str())], &common[..]].concat()))),
    );
    let opened = try_join_all(paths.iter().map(|path| api.lines(path))).await?;
    let mut merged = stream::select_all(opened.into_iter().map(|lines| {
        let next = |mut lines: tokio::io::Lines<_>| async move { Some((lines.next_line().await.transpose()?, lines)) };
        Box::pin(stream::unfold(lines, next))
    }));
    let has_colour = !flags.no_color && output::has_colour(&io::stdout());
    let mut printer = Printer { timestamps: flags.timestamps, has_names: !flags.no_log_prefix, has_colour, width: 0 };
    let mut held: Vec<LogLine> = Vec::new();
    while let Some(line) = merged.next().await {
        let line: LogLine = serde_json::from_str(&line.context(crate::lost_daemon::Lost)?)?;
        if !flags.follow {
            printer.width = printer.width.max(line.source.len());
            held.push(line);
        } else if printer.print(&line).is_err() {
            break;
        }
    }
    held.sort_by(|a, b| a.time.cmp(&b.time));
    // A reader such as `head` may go away.
    let _ = held.iter().try_for_each(|line| printer.print(line));
    Ok(())
}

struct Printer {
    timestamps: bool,
    has_names: bool,
    has_colour: bool,
    /// Length of the longest source so far.
    width: usize,
}

impl Printer {
    fn print(&mut self, line: &LogLine) -> io::Result<()> {
        self.width = self.width.max(line.source.len());
        let time = if self.timestamps { format!("{} ", line.time) } else { String::new() };
        if !self.has_names {
            return writeln!(io::stdout(), "{}", Line::text(&(time + &line.text)).render(false));
        }
        let head = format!("{time}{:1$} |", line.source, self.width);
        writeln!(io::stdout(), "{}", Line::new(Tone::Busy, &head, &format!(" {}", line.text)).render(self.has_colour))
    }
}
