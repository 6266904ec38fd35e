//! `skep timeline`: prints the recent events of the swarm.

use clap::Args;
use skep_model::monitoring::overview::Tone;
use skep_model::monitoring::timeline::{ENTRY_KINDS, TimelineEntry};

use crate::api::{Api, query};
use crate::context::Daemon;
use crate::format::Format;
use crate::output::Line;
use crate::{complete, names, time};

pub(crate) const EXAMPLES: &str = "Examples:
  skep timeline                       # the newest entries
  skep timeline shop --since 3d       # one stack since Friday
  skep timeline --kind crash          # the first crash of each loop has its last lines
  skep timeline shop --kind build -l  # the whole output of builds";

/// Number of last lines that a failure shows without `--lines`.
const SHOWN_LINES: usize = 10;

#[derive(Args)]
pub struct Timeline {
    #[command(flatten)]
    daemon: Daemon,
    /// A stack, service, node or volume, also one that is gone [default: all]
    #[arg(add = complete::subjects())]
    subject: Option<String>,
    #[command(flatten)]
    stack: names::InStack,
    /// Earliest time, such as 10m, 3d, 2026-01-02 or "2026-01-02 13:23"
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    since: Option<String>,
    /// Latest time
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    until: Option<String>,
    /// Print only entries of these kinds
    #[arg(short, long, value_delimiter = ',', value_parser = ENTRY_KINDS)]
    kind: Vec<String>,
    /// Print only entries that have this text, also in their lines
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Number of newest entries
    #[arg(short = 'n', long, value_name = "ENTRIES", default_value_t = 500)]
    tail: usize,
    /// Print all kept lines of crashes and builds [default: the last 10 of each failure]
    #[arg(short, long)]
    lines: bool,
    #[command(flatten)]
    format: Format,
}

impl Timeline {
    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        let api = Api::of(&self.daemon)?;
        self.subject = self.subject.or(self.stack.stack.clone());
        if let Some(subject) = &mut self.subject {
            self.stack.read_subject(&api, subject).await?;
        }
        let [subject, since, until, search] =
            [&self.subject, &self.since, &self.until, &self.search].map(|text| text.as_deref().unwrap_or_default());
        let parameters = query(&[
            ("subject", subject),
            ("since", since),
            ("until", until),
            ("search", search),
            ("kind", &self.kind.join(",")),
            ("limit", &self.tail.to_string()),
        ]);
        let entries: Vec<TimelineEntry> = api.get(&format!("/skep/timeline{parameters}")).await?;
        match entries.first() {
            None if subject.is_empty() => eprintln!("No entry matches."),
            None => {
                let path = format!("/skep/timeline{}", query(&[("subject", subject), ("limit", "1")]));
                let has_past = !api.get::<Vec<TimelineEntry>>(&path).await?.is_empty();
                anyhow::ensure!(
                    has_past || names::is_subject(&api, subject).await,
                    "there is no stack, service, node or volume {subject}. Outside its folder, a service has its \
                     stack's name before its own, as in shop_web"
                );
                eprintln!("No entry about {subject} matches.");
            }
            Some(first) if entries.len() == self.tail => eprintln!("For older entries, add --until {}.", first.time),
            Some(_) => {}
        }
        self.format.report_lines(&entries, &self.for_people(&entries))
    }

    fn for_people(&self, entries: &[TimelineEntry]) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut last_day = String::new();
        for entry in entries {
            let day = time::local(&entry.time, "%A, %Y-%m-%d (%Z)");
            if day != last_day {
                lines.push(Line::new(Tone::Idle, &day, ""));
                last_day = day;
            }
            let head = format!("{}  {:<10}", time::local(&entry.time, "%H:%M:%S"), entry.kind);
            let shown = match (self.lines || self.search.is_some(), entry.tone) {
                (true, _) => usize::MAX,
                (false, Tone::Bad) => SHOWN_LINES,
                (false, _) => 0,
            };
            let hidden = entry.lines.len().saturating_sub(shown);
            let hint = if hidden > 0 {
                format!(" ({} with --lines)", crate::output::count(entry.lines.len(), "line"))
            } else {
                String::new()
            };
            lines.push(Line::new(entry.tone, &head, &format!("  {}{hint}", entry.text)));
            lines.extend(entry.lines[hidden..].iter().map(|line| Line::text(&format!("{:22}| {line}", ""))));
        }
        lines
    }
}
