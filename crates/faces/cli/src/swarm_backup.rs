//! `skep backup state …`: saves the managers' state (services, secrets and so on, but no volumes) to a file. Also
//! restores that state from a file or from the swarm's backups.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::{Frame, Incoming};
use serde::Deserialize;
use skep_api::backup::RestoreSwarmRequest;
use skep_client::empty;
use skep_model::monitoring::overview::RecoveryRow;
use skep_os::file::Durability;
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

use crate::api::Api;
use crate::context::Daemon;
use crate::credentials::{Credentials, MAX_KEY_KIB, read_recovery_key, read_text};
use crate::system;

#[derive(Subcommand)]
pub enum BackupCommand {
    /// Write the whole state of the swarm to a file, while the swarm runs
    ///
    /// The backup has the services, secrets, configs, networks, nodes, join tokens and the root certificate with its
    /// key, as of one moment. It includes every write that was acknowledged before. The file is encrypted with the
    /// passphrase. Without one, it is encrypted with the unlock key if managers are locked (docker swarm update
    /// --autolock), or else with the recovery key of the backups. Any manager can make a backup.
    Export(ExportArgs),
    /// The same as export, but a context counts only if --context names it
    #[command(hide = true)]
    Backup(ExportArgs),
    /// Make this host the only manager of the swarm in a backup
    ///
    /// The host must be outside a swarm or, with --give-up swarm, its only manager. A file that is truncated,
    /// altered or encrypted with another key is refused and changes nothing. The replaced state is kept
    /// (swarm.replaced beside swarm in the data root) until the restored swarm has a leader. Workers that know this
    /// host's address come back by themselves. Other managers must leave the swarm and join again. A context counts
    /// only if --context names it.
    ///
    /// With --from the state comes from a backup target. If all hosts are lost, `skep backup recover` brings their data
    /// back, too.
    #[command(after_help = "Examples:
  skep backup state import swarm.backup --passphrase-file passphrase
  skep backup state import --from s3:https://s3.example.com/backups --recovery-key-file recovery.key")]
    #[command(alias = "restore")]
    Import(Box<RestoreArgs>),
}

#[derive(Args)]
pub struct ExportArgs {
    /// File to write; `-` is standard output
    file: PathBuf,
    /// Encrypt with the passphrase in this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

#[derive(Args)]
pub struct RestoreArgs {
    /// File to read; `-` is standard input
    #[arg(required_unless_present = "from")]
    #[arg(conflicts_with_all = ["from", "snapshot", "Credentials"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    seal: SealArgs,
    /// Read the backup from this target, written as for `skep backup target set`
    #[arg(long, value_name = "URL", requires = "recovery_key_file", conflicts_with = "SealArgs")]
    from: Option<String>,
    /// File with the recovery key of the target, or of the swarm when the file was written
    #[arg(long, value_name = "FILE")]
    recovery_key_file: Option<PathBuf>,
    /// Id of a snapshot of _swarm in the target [default: the newest]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    snapshot: Option<String>,
    /// Name of the swarm, if several back up to the target
    #[arg(long, value_name = "NAME", requires = "from")]
    from_swarm: Option<String>,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    credentials: Credentials,
}

/// The flags of every command that makes this host the manager of a restored swarm.
#[derive(Args)]
pub(crate) struct HostArgs {
    /// The original swarm is off, so this one may back up, run schedules and send alerts [default: a rehearsal]
    #[arg(long)]
    production: bool,
    /// Give up the swarm of which this host is the only manager, or the keys that are newer than the backup
    #[arg(long, value_name = "NAME", value_parser = ["swarm", "keys"])]
    give_up: Vec<String>,
    /// An earlier form of --give-up swarm
    #[arg(long, hide = true)]
    force: bool,
    /// Address or interface to listen on, with a port, as for docker swarm init [default: 0.0.0.0:2377]
    #[arg(long, value_name = "ADDR")]
    listen_addr: Option<String>,
    /// Address or interface to advertise, with a port, as for docker swarm init
    #[arg(long, value_name = "ADDR")]
    advertise_addr: Option<String>,
    /// Address or interface for data path traffic, as for docker swarm init
    #[arg(long, value_name = "ADDR")]
    data_path_addr: Option<String>,
}

impl HostArgs {
    pub(crate) fn request(
        self,
        url: String,
        credentials: Credentials,
        key_file: &Path,
    ) -> anyhow::Result<RestoreSwarmRequest> {
        Ok(RestoreSwarmRequest {
            access: credentials.read(&url)?,
            url,
            recovery_key: read_recovery_key(key_file)?.printable().expose().to_owned(),
            listen_addr: self.listen_addr.unwrap_or_default(),
            advertise_addr: self.advertise_addr.unwrap_or_default(),
            data_path_addr: self.data_path_addr.unwrap_or_default(),
            force: self.force || self.give_up.iter().any(|name| name == "swarm"),
            old_keys: self.give_up.iter().any(|name| name == "keys"),
            production: self.production,
            ..RestoreSwarmRequest::default()
        })
    }
}

pub(crate) const RECOVERY: &str = "/skep/recovery";
pub(crate) const REHEARSAL: &str = "This swarm is a REHEARSAL: it makes no backup, runs no schedule, follows no branch, \
    sends no alert and orders no certificate, and its tasks cannot connect outward. If the original swarm is off, run \
    `skep backup end-rehearsal`.";

/// Key with which a backup was encrypted.
#[derive(Args)]
struct SealArgs {
    /// Decrypt with the passphrase in this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Decrypt with the unlock key (SWMKEY-1-…) in this file: the swarm's key when the backup was made
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    unlock_key_file: Option<PathBuf>,
}

/// Progress is reported each time that this many bytes have passed.
const PROGRESS_STEP_BYTES: u64 = 8 * 1024 * 1024;

pub(crate) async fn run(mut daemon: Daemon, command: BackupCommand) -> anyhow::Result<()> {
    // Scripts from the first release mean this host, and a restore must never reach another swarm by accident.
    if !matches!(command, BackupCommand::Export(_)) {
        daemon.context.get_or_insert_with(|| "default".to_owned());
    }
    let api = &Api::of(&daemon)?;
    match command {
        BackupCommand::Export(ExportArgs { file, passphrase_file })
        | BackupCommand::Backup(ExportArgs { file, passphrase_file }) => {
            backup(&file, api, &SealArgs { passphrase_file, unlock_key_file: None }).await
        }
        BackupCommand::Import(mut arguments) => {
            let Some(file) = arguments.file.take() else { return restore_from_target(api, *arguments).await };
            let RestoreArgs {
                seal,
                recovery_key_file,
                host: HostArgs { production, give_up, force, listen_addr, advertise_addr, data_path_addr },
                ..
            } = *arguments;
            let force = force || give_up.iter().any(|name| name == "swarm");
            let query =
                [("listenAddr", listen_addr), ("advertiseAddr", advertise_addr), ("dataPathAddr", data_path_addr)];
            let given = query.iter().filter_map(|(name, value)| Some(format!("&{name}={}", value.as_ref()?)));
            let path = format!("/skep/restore?force={force}&production={production}{}", given.collect::<String>());
            restore(&file, api, key_header(&seal, recovery_key_file.as_deref())?, &path).await
        }
    }
}

/// Returns the value of `X-Skep-Key`, if there is a key.
fn key_header(seal: &SealArgs, recovery_key_file: Option<&Path>) -> anyhow::Result<Option<String>> {
    let read = |path: &Option<PathBuf>| {
        let Some(path) = path else { return Ok(String::new()) };
        let name = path.display().to_string();
        let file = std::fs::File::open(path).with_context(|| format!("cannot read {name}"))?;
        let text = read_text(file, &name, MAX_KEY_KIB)?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => bail!("{name} is empty"),
            text => Ok(text.to_owned()),
        }
    };
    let (passphrase, unlock_key) = (read(&seal.passphrase_file)?, read(&seal.unlock_key_file)?);
    let recovery_key = recovery_key_file.map(read_recovery_key).transpose()?.map(|key| key.printable());
    if passphrase.is_empty() && unlock_key.is_empty() && recovery_key.is_none() {
        return Ok(None);
    }
    let recovery_key = recovery_key.as_ref().map_or("", |key| key.expose());
    let json = serde_json::json!({ "Passphrase": passphrase, "UnlockKey": unlock_key, "RecoveryKey": recovery_key });
    Ok(Some(URL_SAFE.encode(json.to_string())))
}

fn request(api: &Api, method: &str, path: &str, key: Option<String>) -> hyper::http::request::Builder {
    key.into_iter().fold(api.head(method, path), |request, key| request.header("X-Skep-Key", key))
}

/// Parts of a backup's first line that the user sees.
#[derive(Deserialize)]
struct Header {
    cluster_id: String,
    index: u64,
    sealed_with: serde_json::Value,
}

struct Progress {
    verb: &'static str,
    bytes: u64,
    told: u64,
}

impl Progress {
    fn new(verb: &'static str) -> Self {
        Self { verb, bytes: 0, told: 0 }
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.bytes - self.told >= PROGRESS_STEP_BYTES && std::io::stderr().is_terminal() {
            self.told = self.bytes;
            eprint!("\r{} {} MiB", self.verb, self.bytes >> 20);
        }
    }

    fn end(&self) {
        if self.told > 0 {
            eprintln!();
        }
    }
}

async fn backup(file: &Path, api: &Api, seal: &SealArgs) -> anyhow::Result<()> {
    let to_stdout = file == Path::new("-");
    if to_stdout && std::io::stdout().is_terminal() {
        bail!("a backup is binary: name a file, or redirect the output");
    }
    let response = api.send(request(api, "GET", "/skep/backup", key_header(seal, None)?).body(empty())?).await?;
    if to_stdout {
        let header = receive(response, &mut std::io::stdout().lock()).await?;
        return print_summary(&header, "standard output");
    }
    // Write to another file first, so that a failed backup does not destroy the previous one.
    let name = file.file_name().with_context(|| format!("{} is not a file name", file.display()))?;
    let partial = file.with_file_name(format!(".{}.{}", name.to_string_lossy(), std::process::id()));
    let write = async {
        let mut out = skep_os::file::create_new(&partial, 0o600)?;
        let header = receive(response, &mut out).await?;
        skep_os::file::put_in_place(&out, &partial, file, Durability::Synced)?;
        anyhow::Ok(header)
    };
    match write.await {
        Ok(header) => print_summary(&header, &file.display().to_string()),
        Err(error) => {
            let _ = std::fs::remove_file(&partial);
            Err(error.context(format!("cannot write {}", file.display())))
        }
    }
}

async fn receive(response: Response<Incoming>, out: &mut impl Write) -> anyhow::Result<(Vec<u8>, u64)> {
    let mut progress = Progress::new("received");
    let mut header = Vec::new();
    let mut body = response.into_body();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.context("the daemon disconnected during the backup")?.into_data() else { continue };
        if !header.contains(&b'\n') {
            header.extend_from_slice(&data);
        }
        out.write_all(&data)?;
        progress.add(data.len());
    }
    out.flush()?;
    progress.end();
    Ok((header, progress.bytes))
}

fn print_summary((header, bytes): &(Vec<u8>, u64), place: &str) -> anyhow::Result<()> {
    let line = header.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let header: Header = serde_json::from_slice(line).context("the daemon did not send a backup")?;
    eprintln!("Backed up swarm {} up to log index {}: {bytes} bytes in {place}", header.cluster_id, header.index);
    match &header.sealed_with {
        serde_json::Value::String(with) if with == "UnlockKey" => {
            eprintln!("Encrypted with the swarm's present unlock key (docker swarm unlock-key): keep the key, too.");
        }
        with if with["Passphrase"]["is_recovery_key"] == true => {
            eprintln!("Encrypted with the present recovery key of the backups: keep that key for as long as the file.");
        }
        serde_json::Value::Object(with) if with.contains_key("Passphrase") => {
            eprintln!("Encrypted with the passphrase.");
        }
        _ => eprintln!(
            "NOT encrypted: everyone who can read it has all secrets and the root CA's key. See --passphrase-file."
        ),
    }
    Ok(())
}

async fn restore(file: &Path, api: &Api, key: Option<String>, path: &str) -> anyhow::Result<()> {
    let input: Box<dyn AsyncRead + Send + Unpin> = if file == Path::new("-") {
        let stdin = system::unbuffered(std::io::stdin()).context("cannot read standard input")?;
        Box::new(tokio::fs::File::from_std(stdin))
    } else {
        let opened = tokio::fs::File::open(file).await;
        Box::new(opened.with_context(|| format!("cannot open {}", file.display()))?)
    };
    let mut progress = Progress::new("sent");
    let parts = ReaderStream::with_capacity(input, 256 * 1024).map_ok(move |part: Bytes| {
        progress.add(part.len());
        Frame::data(part)
    });
    let request = request(api, "POST", path, key).body(StreamBody::new(parts).boxed_unsync())?;
    let answer = api.send(request).await?.into_body().collect().await?.to_bytes();
    let node_id: String = serde_json::from_slice(&answer).context("cannot parse the daemon's response")?;
    print_restored(api, &node_id).await;
    Ok(())
}

async fn restore_from_target(api: &Api, arguments: RestoreArgs) -> anyhow::Result<()> {
    let source = arguments.from.zip(arguments.recovery_key_file);
    let (url, key_file) = source.context("give a file, or --from and --recovery-key-file")?;
    let request = RestoreSwarmRequest {
        snapshot: arguments.snapshot.unwrap_or_default(),
        from_swarm: arguments.from_swarm.unwrap_or_default(),
        ..arguments.host.request(url, arguments.credentials, &key_file)?
    };
    let node_id: String = api.call_patiently("POST", "/skep/restore/from-target", &request).await?;
    print_restored(api, &node_id).await;
    println!("If the hosts of its volumes are lost, run 'skep backup restore --all' to bring their data back.");
    Ok(())
}

async fn print_restored(api: &Api, node_id: &str) {
    println!("Swarm restored: this node ({node_id}) is its only manager.");
    println!("To add others, run 'docker swarm join-token manager' (or worker) and follow the instructions.");
    println!("Accounts and tokens are those of the backup: revoke again what you have revoked since.");
    println!("Unless this host was managing that swarm, so are the join tokens and the root certificate.");
    println!("A worker that has a later root must leave the swarm and join again.");
    for kind in ["account", "token"] {
        let rows: Vec<serde_json::Value> = api.get(&format!("/skep/{kind}s")).await.unwrap_or_default();
        let names = Vec::from_iter(rows.iter().filter_map(|row| row["Name"].as_str())).join(", ");
        if !names.is_empty() {
            println!("The backup has these {kind}s: {names}. `skep {kind} rm` ends one.");
        }
    }
    if api.get::<RecoveryRow>(RECOVERY).await.is_ok_and(|recovery| recovery.rehearsal) {
        eprintln!("{REHEARSAL}");
    }
}
