//! `skep proxy take-over`: replaces a running Traefik with skep's built-in proxy. The command shows the plan that
//! [`skep_traefik`] makes, and moves Traefik's ports to the built-in proxy in stages.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use clap_complete::ArgValueCandidates;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde_json::{Value, json};
use skep_model::routing::proxy::{PURPOSE_LABEL, ProxyStatus, RouterStatus, SUBJECT_LABEL};
use skep_model::routing::take_over::{Import, Probe, ProbeAnswer, STAGE, Stage};
use skep_model::text::plain;
use skep_traefik::{Plan, Report, Stop, verify};

use super::installation::{self, Running};
use crate::api::{Api, decode};
use crate::format::Format;
use crate::{complete, consent};

pub(super) const ABOUT: &str = "Take the routes, certificates and ports over from a running Traefik

Reads its flags, variables, labels, static and dynamic files and acme.json, and shows what is taken over and what is not. \
Then the hosts get the settings and certificates, and last the ports. If a route answers worse than before, the ports go \
back. Traefik keeps running and is not changed, so its open connections end by themselves.";
pub(super) const EXAMPLES: &str = "Examples:
  skep proxy take-over --dry-run
  skep proxy take-over traefik_traefik --yes
  skep proxy take-over --undo";

/// Time that the hosts get for each stage.
const PATIENCE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);
const CERTIFICATES_PER_REQUEST: usize = 25;
const PARALLEL_PROBES: usize = 8;

#[derive(Args)]
pub struct TakeOver {
    /// Traefik's service or plain container; by default the only one
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(|| complete::ask(async |api| installation::candidates(&api).await)))]
    name: Option<String>,
    /// The node of a plain container that runs on another host
    #[arg(long, add = complete::nodes())]
    node: Option<String>,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Do not ask, and switch even if routers stop working
    #[arg(long, short_alias = 'f')]
    force: bool,
    /// Give the ports back to Traefik; the settings and certificates stay
    #[arg(long, conflicts_with_all = ["name", "dry_run"])]
    undo: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown<'a> {
    #[serde(flatten)]
    report: &'a Report,
    routers: &'a [RouterStatus],
    problems: &'a [String],
}

impl TakeOver {
    pub(super) async fn run(&self, api: &Api) -> anyhow::Result<()> {
        let present: ProxyStatus = api.get("/skep/proxy").await?;
        let stage = Stage::of(&present.settings);
        if self.undo {
            let (name, stage) = stage.context("the proxy has not taken over from a Traefik")?;
            installation::find(api, Some(name), self.node.as_deref()).await.context("the ports have nowhere to go")?;
            go_back(api, stage).await?;
            eprintln!("{} has its ports again.", plain(name));
            return Ok(());
        }
        if let Some((name, Stage::Done)) = stage.filter(|_| !self.dry_run) {
            bail!(
                "the proxy has taken over from {name} already; to repeat that, first run `skep proxy take-over --undo`"
            );
        }
        let mut traefik = installation::find(api, self.name.as_deref(), self.node.as_deref()).await?;
        let plan = decide(api, &mut traefik, &present).await?;
        let dry_run =
            Import { settings: plan.settings.clone(), files: plan.files(), dry_run: true, ..Import::default() };
        let planned: ProxyStatus = decode(&api.post("/skep/proxy/import", &dry_run).await?)?;
        let shown = Shown { report: &plan.report, routers: &planned.routers, problems: &planned.warnings };
        self.format.report(&shown, || shown.print())?;
        if self.dry_run {
            return Ok(());
        }
        self.confirm(&planned)?;
        let probes = verify::probes(&planned.routers, &plan.settings, &plan.report.ports);
        let before = send(api, &traefik, &probes).await?;
        store(api, &plan).await?;
        if let Err(error) = self.switch(api, &traefik, &plan, &probes, &before).await {
            let reached = Stage::of(&api.get::<ProxyStatus>("/skep/proxy").await?.settings).map(|(_, stage)| stage);
            go_back(api, reached.unwrap_or(Stage::Prepared))
                .await
                .with_context(|| format!("{error:#}; going back failed"))?;
            return Err(error.context("the ports stay with Traefik"));
        }
        let name = plain(&plan.report.traefik);
        let remove = if traefik.is_service { "docker service rm" } else { "docker rm -f" };
        eprintln!("The proxy has the ports. Traefik still runs, and finishes its open connections.");
        eprintln!("To go back:     skep proxy take-over --undo");
        eprintln!("To finish:      {remove} {name}");
        Ok(())
    }

    fn confirm(&self, planned: &ProxyStatus) -> anyhow::Result<()> {
        if self.force {
            return Ok(());
        }
        if self.yes {
            let broken = broken(&planned.routers);
            ensure!(
                broken.is_empty(),
                "nothing was changed, because these routers would answer 404: {broken}; mend them, or use --force"
            );
            return Ok(());
        }
        ensure!(io::stdin().is_terminal(), "nothing was changed, because there is no terminal to ask on: use --yes");
        consent::ask()
    }

    async fn switch(
        &self,
        api: &Api,
        traefik: &Running,
        plan: &Plan,
        probes: &[Probe],
        before: &[ProbeAnswer],
    ) -> anyhow::Result<()> {
        // The leader gives the proxies their addresses in a change of its own, which the first wait may not include.
        await_hosts(api).await?;
        await_hosts(api).await?;
        enter(api, Stage::Listening).await?;
        await_listeners(api, &plan.report.ports).await?;
        enter(api, Stage::Done).await?;
        let after = send(api, traefik, probes).await?;
        let answers = probes.iter().zip(before).zip(&after);
        let worse =
            Vec::from_iter(answers.filter_map(|((probe, before), after)| verify::regression(probe, before, after)));
        ensure!(worse.is_empty() || self.force, "{}", plain(&worse.join("; ")));
        worse.iter().for_each(|sentence| eprintln!("WARNING: {}", plain(sentence)));
        let compared = before.iter().zip(&after).filter(|(before, _)| !before.certificate.is_empty());
        let same = compared.filter(|(before, after)| before.certificate == after.certificate).count();
        let good = probes.len() - worse.len();
        eprintln!(
            "Checked {} URLs: {good} answer no worse than before, {same} with the same certificate.",
            probes.len()
        );
        Ok(())
    }
}

fn broken(routers: &[RouterStatus]) -> String {
    let names = BTreeSet::from_iter(routers.iter().filter(|router| !router.enabled).map(|router| plain(&router.name)));
    Vec::from_iter(names).join(", ")
}

impl Shown<'_> {
    fn print(&self) -> io::Result<()> {
        let out = &mut io::stdout();
        let report = self.report;
        let ports = Vec::from_iter(report.ports.iter().map(u16::to_string)).join(", ");
        writeln!(out, "Taken over from {}:\n  ports {ports}, on every host", plain(&report.traefik))?;
        report.taken.iter().try_for_each(|what| writeln!(out, "  {}", plain(what)))?;
        for (title, remarks) in [("Not needed", &report.not_needed), ("Left behind", &report.left_behind)] {
            if !remarks.is_empty() {
                writeln!(out, "\n{title}:")?;
            }
            remarks.iter().try_for_each(|remark| writeln!(out, "  {}: {}", plain(&remark.what), plain(&remark.why)))?;
        }
        if !self.problems.is_empty() {
            writeln!(out, "\nNot in force:")?;
        }
        self.problems.iter().try_for_each(|problem| writeln!(out, "  {}", plain(problem)))?;
        let count = BTreeSet::from_iter(self.routers.iter().map(|router| &router.name)).len();
        match broken(self.routers).as_str() {
            "" => writeln!(out, "\nRouters: {count}, all in force."),
            broken => writeln!(out, "\nRouters: {count}. These would answer 404: {broken}"),
        }
    }
}

async fn decide(api: &Api, traefik: &mut Running, present: &ProxyStatus) -> anyhow::Result<Plan> {
    loop {
        match skep_traefik::plan(&traefik.installation, &present.settings) {
            Ok(plan) => return Ok(plan),
            Err(Stop::Cannot(reason)) => bail!("{}", plain(&reason)),
            Err(Stop::Needs(path)) => {
                let found = traefik
                    .read(api, &path)
                    .await
                    .with_context(|| format!("cannot read {} in Traefik's container", plain(&path)))?;
                traefik.installation.files.insert(path, found);
            }
        }
    }
}

/// Stores the secrets, the settings and the certificates. Secrets of an earlier attempt are replaced.
async fn store(api: &Api, plan: &Plan) -> anyhow::Result<()> {
    let secrets: Vec<Value> = api.get("/secrets").await?;
    for (path, (purpose, content)) in &plan.secrets {
        let name = format!(
            "traefik-{}-{:08x}",
            purpose.name(),
            BuildHasherDefault::<DefaultHasher>::new().hash_one(path) >> 32
        );
        let earlier =
            secrets.iter().map(|secret| &secret["Spec"]).filter(|spec| spec["Labels"][SUBJECT_LABEL] == **path);
        for name in earlier.filter_map(|spec| spec["Name"].as_str()) {
            api.call("DELETE", &format!("/secrets/{name}"), Vec::new()).await?;
        }
        let labels = json!({ PURPOSE_LABEL: purpose.name(), SUBJECT_LABEL: path });
        let secret = json!({ "Name": name, "Labels": labels, "Data": BASE64_STANDARD.encode(content) });
        api.post("/secrets/create", &secret).await.with_context(|| format!("cannot store {}", plain(path)))?;
    }
    let none: &[_] = &[];
    for certificates in
        plan.certificates.chunks(CERTIFICATES_PER_REQUEST).chain(plan.certificates.is_empty().then_some(none))
    {
        let import =
            Import { settings: plan.settings.clone(), certificates: certificates.to_vec(), ..Import::default() };
        let status: ProxyStatus = decode(&api.post("/skep/proxy/import", &import).await?)?;
        status.warnings.iter().for_each(|warning| eprintln!("WARNING: {}", plain(warning)));
    }
    Ok(())
}

async fn set_stage(api: &Api, stage: Stage) -> anyhow::Result<()> {
    api.post("/skep/proxy/update", &json!({ STAGE: stage.name() })).await.map(drop)
}

async fn enter(api: &Api, stage: Stage) -> anyhow::Result<()> {
    set_stage(api, stage).await?;
    await_hosts(api).await
}

async fn go_back(api: &Api, from: Stage) -> anyhow::Result<()> {
    // A host that lags must not keep the others from going back.
    let first = if from == Stage::Done { enter(api, Stage::Listening).await } else { Ok(()) };
    enter(api, Stage::Prepared).await.and(first)
}

async fn await_hosts(api: &Api) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let lagging: Vec<String> = api.get("/skep/proxy/lagging").await?;
        if lagging.is_empty() {
            return Ok(());
        }
        ensure!(began.elapsed() < PATIENCE, "the nodes {} have not confirmed the change", lagging.join(", "));
    }
}

/// Waits until the proxy of every node that is up has the ports.
async fn await_listeners(api: &Api, ports: &BTreeSet<u16>) -> anyhow::Result<()> {
    let began = Instant::now();
    let nodes: Vec<Value> = api.get("/nodes").await?;
    let names_port =
        |sentence: &String| sentence.split([' ', ':']).any(|word| word.parse().is_ok_and(|port| ports.contains(&port)));
    for node in nodes.iter().filter(|node| node["Status"]["State"] == "ready") {
        let name = plain(node["Description"]["Hostname"].as_str().unwrap_or_default());
        let path = format!("/skep/nodes/{}/skep/proxy/obstacles", node["ID"].as_str().unwrap_or_default());
        loop {
            let obstacles: Vec<String> =
                api.get(&path).await.with_context(|| format!("cannot ask {name}, whose release may be too old"))?;
            let Some(obstacle) = obstacles.into_iter().find(names_port) else { break };
            ensure!(began.elapsed() < PATIENCE, "on {name} {}", plain(&obstacle));
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

/// Sends the requests on Traefik's own node, the only one that is sure to have its ports.
async fn send(api: &Api, traefik: &Running, probes: &[Probe]) -> anyhow::Result<Vec<ProbeAnswer>> {
    let path = format!("{}/skep/proxy/probe", traefik.node);
    let path = &path;
    let answers = stream::iter(probes).map(|probe| async move { decode(&api.post(path, probe).await?) });
    answers.buffered(PARALLEL_PROBES).try_collect().await
}
