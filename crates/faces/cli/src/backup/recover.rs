//! `skep backup recover`: rebuilds a lost swarm on one host from its backups, and shows the progress until the services
//! run.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use skep_api::backup::{RecoveryPlan, RestoreSwarmRequest};
use skep_model::monitoring::overview::{JobRowState, RecoveryRow};
use skep_model::text::plain;

use crate::api::Api;
use crate::comeback::LASTING;
use crate::credentials::Credentials;
use crate::swarm_backup::{HostArgs, RECOVERY, REHEARSAL};
use crate::volume::progress::{Display, Poller, Step};
use crate::volume::runs;

/// Bring a lost swarm back on this host: its state, secrets, certificates, images and data
///
/// It needs only the target and the recovery key. This host takes the place of all the old ones. The command prints its
/// plan and progress, and its exit code is 0 only if everything is back. Repeat it after an interruption.
///
/// Without --production the new swarm is a rehearsal, which is safe beside the original: it only reads the target, and
/// runs no schedule, followed branch, alert or certificate order. Its services do run, with their real secrets.
#[derive(Args)]
pub struct RecoverArgs {
    /// The target, written as for `skep backup target set`
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    url: String,
    /// File with the target's recovery key
    #[arg(long, value_name = "FILE")]
    recovery_key_file: PathBuf,
    /// Id of a snapshot of _swarm; the data is of the same time [default: the newest]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    snapshot: Option<String>,
    /// Name of the swarm, if several back up to the target
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    from_swarm: Option<String>,
    /// Print the plan, and change nothing; this works on any host
    #[arg(long)]
    dry_run: bool,
    /// Time to wait for the services once their data is back
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = crate::time::seconds)]
    wait: u64,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    credentials: Credentials,
}

impl RecoverArgs {
    pub(super) async fn run(self, api: &Api) -> anyhow::Result<()> {
        let request = RestoreSwarmRequest {
            snapshot: self.snapshot.unwrap_or_default(),
            from_swarm: self.from_swarm.unwrap_or_default(),
            ..self.host.request(self.url, self.credentials, &self.recovery_key_file)?
        };
        eprintln!("Reading the target.");
        let RecoveryPlan { plan } =
            api.call_patiently("POST", &format!("{RECOVERY}?dryRun={}", self.dry_run), &request).await?;
        plan.iter().for_each(|sentence| println!("{}", plain(sentence)));
        if self.dry_run {
            println!("Nothing was changed.");
            ensure!(!plan.iter().any(|sentence| sentence.starts_with("MISSING:")), "not everything would come back");
            return Ok(());
        }
        let end = follow(api, Duration::from_secs(self.wait)).await?;
        if end.rehearsal {
            eprintln!("{REHEARSAL}");
        }
        let lacking =
            Vec::from_iter([end.missing, end.stuck, end.starting].concat().iter().map(|sentence| plain(sentence)));
        ensure!(lacking.is_empty(), "not everything is back. This command can be repeated.\n{}", lacking.join("\n"));
        println!("Everything is back.");
        Ok(())
    }
}

async fn follow(api: &Api, patience: Duration) -> anyhow::Result<RecoveryRow> {
    let mut poller = Poller::new(api, RECOVERY.to_owned());
    let mut display = Display::new(false);
    let (mut fetched_at, mut back_since) = (None, None);
    loop {
        let row: RecoveryRow = poller.next().await.context("cannot follow the recovery: repeat this command")?;
        // As after a restore, a database may still replay its log, or a program may crash on its data.
        let is_back = !row.fetching && row.starting.is_empty();
        back_since = is_back.then(|| back_since.unwrap_or_else(Instant::now));
        let has_ended = match back_since {
            Some(since) => since.elapsed() > LASTING,
            None => !row.fetching && fetched_at.get_or_insert_with(Instant::now).elapsed() > patience,
        };
        if has_ended {
            return Ok(row);
        }
        let jobs = row.jobs.iter().filter(|job| job.state != JobRowState::Done).map(runs::step);
        let services = row.starting.iter().map(|text| Step {
            phase: text.split(' ').next().unwrap_or_default().to_owned(),
            text: text.clone(),
            done_bytes: 0,
            total_bytes: 0,
        });
        display.show(&Vec::from_iter(jobs.chain(services)));
    }
}
