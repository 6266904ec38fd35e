//! The optional steps of `skep setup`: the dashboard, backups and alerts.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use skep_api::RefusalKind;
use skep_api::account::NewAccount;
use skep_api::backup::{SetTargetRequest, TargetSet};
use skep_model::admin::access::{Role, check_name, check_password};
use skep_model::admin::settings::Settings;
use skep_model::data::backup::RecoveryKey;
use skep_model::monitoring::overview::TargetRow;
use skep_provision::docker::Identity;
use skep_provision::setup::alert_setting;

use super::fleet::say;
use super::host::Host;
use crate::accounts::{ACCOUNTS, read_password};
use crate::api::{Api, is_refusal};
use crate::backup_target::TARGET;
use crate::consent::question;
use crate::credentials::{Credentials, read_recovery_key, read_secret};
use crate::recovery_copy;
use crate::settings::{self, SETTINGS};

const PASSWORD_ATTEMPTS: u8 = 3;
const DOMAIN: &str = "dashboard.domain";

#[derive(Args)]
#[command(next_help_heading = "Dashboard, backups and alerts")]
pub(super) struct ExtraFlags {
    /// Domain of the dashboard, whose DNS records name the managers
    #[arg(long)]
    domain: Option<String>,
    /// Create this admin's account, which switches the dashboard on
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Take its password from standard input
    #[arg(long, requires = "account")]
    password_stdin: bool,
    /// Back all volumes up daily to this target, written as for `skep backup target set`
    #[arg(long, value_name = "URL")]
    backup: Option<String>,
    /// File with the recovery key of a target that has backups already
    #[arg(long, value_name = "FILE", requires = "backup")]
    recovery_key_file: Option<PathBuf>,
    /// Send alerts to this URL of ntfy, Slack, Discord or a webhook
    #[arg(long, value_name = "URL")]
    alerts: Option<String>,
    /// Change any of `skep settings`, such as another channel for alerts; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
}

pub(super) struct Extras<'a> {
    flags: &'a ExtraFlags,
    settings: BTreeMap<String, Option<String>>,
    account: Option<String>,
    /// `None` if the account exists.
    password: Option<String>,
    backup: Option<SetTargetRequest>,
}

impl ExtraFlags {
    /// Finds the mistakes that need no host.
    pub(super) fn read(&self) -> anyhow::Result<Extras<'_>> {
        let mut extras = Extras { flags: self, settings: BTreeMap::new(), account: None, password: None, backup: None };
        for setting in &self.set {
            let (key, value) = settings::change(setting)?;
            extras.set(&key, &value.unwrap_or_default())?;
        }
        self.domain.iter().try_for_each(|domain| extras.set(DOMAIN, domain))?;
        self.alerts.iter().try_for_each(|url| extras.set(alert_setting(url), url))?;
        self.account.iter().try_for_each(|name| extras.set_account(name))?;
        self.backup.iter().try_for_each(|url| extras.set_backup(url))?;
        Ok(extras)
    }
}

/// Asks until the answer is accepted or empty.
fn offer(text: &str, mut take: impl FnMut(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    while let answer = question(text)?
        && !answer.is_empty()
        && let Err(error) = take(&answer)
    {
        say(&format!("{error:#}"));
    }
    Ok(())
}

impl Extras<'_> {
    fn set(&mut self, key: &str, value: &str) -> anyhow::Result<()> {
        Settings::default().set(key, Some(value.to_owned()))?;
        self.settings.insert(key.to_owned(), Some(value.to_owned()));
        Ok(())
    }

    fn set_account(&mut self, name: &str) -> anyhow::Result<()> {
        check_name(name)?;
        self.account = Some(name.to_owned());
        Ok(())
    }

    fn set_backup(&mut self, url: &str) -> anyhow::Result<()> {
        ensure!(
            ["/", "s3:", "sftp:"].iter().any(|start| url.starts_with(start)),
            "a backup target is s3:https://HOST/BUCKET, sftp://USER@HOST/PATH, or a /FOLDER that all hosts share"
        );
        let mut access = self.flags.credentials.clone().read(url)?;
        if std::io::stdin().is_terminal() {
            if url.starts_with("s3:") && access.secret_key.is_empty() {
                (access.access_key, access.secret_key) =
                    (question("Access key:")?, rpassword::prompt_password("Secret key: ")?);
            } else if url.starts_with("sftp:") && access.ssh_key.is_empty() {
                access.ssh_key = read_secret(question("File with the private key for that server:")?.as_ref())?;
                access.host_key = question("The server's public key (ssh-ed25519 AAAA…):")?;
            }
        }
        self.backup = Some(SetTargetRequest { url: url.to_owned(), access, ..SetTargetRequest::default() });
        Ok(())
    }

    fn has_alerts(&self) -> bool {
        let channels = ["webhook", "ntfy", "slack", "discord", "teams", "telegram", "smtp"];
        channels.iter().any(|channel| self.settings.contains_key(&format!("alerts.{channel}")))
    }

    /// On a terminal, asks for what the flags have left open.
    pub(super) fn ask(&mut self) -> anyhow::Result<()> {
        let is_complete =
            self.account.is_some() && self.settings.contains_key(DOMAIN) && self.backup.is_some() && self.has_alerts();
        if is_complete || !std::io::stdin().is_terminal() {
            return Ok(());
        }
        eprintln!("\nPress Enter to skip a question. The flags of this command set the same things later.");
        if self.account.is_none() {
            offer("Name of your account in the dashboard:", |name| self.set_account(name))?;
        }
        if self.account.is_some() && !self.settings.contains_key(DOMAIN) {
            offer("Domain of the dashboard:", |domain| self.set(DOMAIN, domain))?;
        }
        if self.backup.is_none() {
            offer("Target for daily backups (s3:https://HOST/BUCKET or sftp://USER@HOST/PATH):", |url| {
                self.set_backup(url)
            })?;
        }
        if !self.has_alerts() {
            offer("URL for alerts (ntfy, Slack, Discord or a webhook):", |url| self.set(alert_setting(url), url))?;
        }
        Ok(())
    }

    /// Values are left out, because a URL may be a credential.
    pub(super) fn describe(&self) -> Vec<String> {
        let settings = self.settings.keys().map(|key| format!("set {key}"));
        let account = self.account.iter().map(|name| format!("create the admin {name}, unless the account exists"));
        settings.chain(account).chain(self.backup.iter().map(|backup| format!("back up to {}", backup.url))).collect()
    }

    pub(super) async fn read_password(&mut self, manager: Option<&Host>) -> anyhow::Result<()> {
        let Some(name) = &self.account else { return Ok(()) };
        if let Some(manager) = manager
            && manager.list::<Identity>(ACCOUNTS).await?.iter().any(|account| account.name() == name)
        {
            say(&format!("The account {name} exists, and keeps its password."));
        } else {
            if !self.flags.password_stdin {
                say(&format!("Choose a password for {name}."));
            }
            let read = || {
                read_password(self.flags.password_stdin).and_then(|password| {
                    check_password(&password)?;
                    Ok(password)
                })
            };
            let mut password = read();
            for _ in 1..PASSWORD_ATTEMPTS {
                if let Err(error) = &password
                    && !self.flags.password_stdin
                    && std::io::stdin().is_terminal()
                {
                    say(&error.to_string());
                    password = read();
                }
            }
            self.password = Some(password?);
        }
        Ok(())
    }

    pub(super) async fn apply(&self, api: &Api, swarm: &str) -> anyhow::Result<()> {
        if !self.settings.is_empty() {
            api.post(SETTINGS, &self.settings).await?;
        }
        if let Some((name, password)) = self.account.clone().zip(self.password.clone()) {
            api.post(ACCOUNTS, &NewAccount { name, role: Role::Admin, password }).await?;
        }
        if self.account.is_some() || self.settings.contains_key(DOMAIN) {
            settings::announce_dashboard(api).await;
        }
        match &self.backup {
            Some(request) => {
                self.set_target(api, swarm, request.clone()).await.context("cannot set the backup target")?
            }
            None if api.get::<TargetRow>(TARGET).await.is_err() => {
                say("Nothing is backed up yet: run this command again with --backup URL.")
            }
            None => {}
        }
        if self.has_alerts() {
            crate::alerts::test(api).await.context("the test alert was not delivered")?;
        }
        Ok(())
    }

    /// The key is on this machine's disk before the swarm uses it, so no interruption loses it.
    async fn set_target(&self, api: &Api, swarm: &str, mut request: SetTargetRequest) -> anyhow::Result<()> {
        let present = api.get::<TargetRow>(TARGET).await.ok();
        let own = recovery_copy::path(swarm);
        let file = self.flags.recovery_key_file.as_ref().unwrap_or(&own);
        if present.is_none() {
            "@daily".clone_into(&mut request.schedule);
        }
        let is_new =
            present.is_none_or(|present| present.url.trim_end_matches('/') != request.url.trim_end_matches('/'));
        let is_fresh = is_new && *file == own && !own.exists();
        if is_fresh {
            recovery_copy::store(&own, &RecoveryKey::new(rand::random()))?;
        }
        if is_new || *file != own {
            read_recovery_key(file)?.printable().expose().clone_into(&mut request.recovery_key);
        }
        match api.call_patiently::<TargetSet>("PUT", TARGET, &request).await {
            Err(error) if *file == own && is_refusal(&error, RefusalKind::WrongRecoveryKey) => {
                if is_fresh {
                    std::fs::remove_file(&own)?;
                }
                anyhow::bail!(
                    "it has the backups of another swarm: name another bucket or prefix, or give their key \
                     with --recovery-key-file"
                );
            }
            answer => crate::consent::explain(&answer?.warnings),
        }
        if *file != own {
            recovery_copy::store(&own, &read_recovery_key(file)?)?;
        }
        recovery_copy::warn_if_outdated(api).await;
        if file.exists() {
            println!(
                "No backup can be read without the key in {}. Put a copy in your password manager now.",
                file.display()
            );
        }
        Ok(())
    }
}
