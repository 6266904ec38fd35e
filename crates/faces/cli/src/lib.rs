//! skep's own commands that talk to a daemon, one file for each group. They use only the public API, and read like
//! docker's: the same way to choose the daemon, the same tables and `--format`.
//!
//! Read first: [`Command`], then `api` and `format`.

mod accounts;
mod alerts;
mod api;
mod attach;
mod automation;
mod backup;
mod backup_target;
mod blob;
mod comeback;
mod complete;
mod consent;
mod context;
mod credentials;
mod df;
mod disk;
mod docker_hint;
mod doctor;
pub mod entry;
mod format;
mod help;
mod known_swarms;
mod kubeconfig;
mod listing;
mod log_stream;
mod login;
mod logins;
mod lost_daemon;
mod names;
mod network;
mod node;
mod other_manager;
mod output;
mod pod;
mod provision;
mod proxy;
mod quota;
mod recovery_copy;
mod registry;
mod schedule;
mod service;
mod settings;
mod stack;
mod start_log;
mod starter;
mod status;
mod suggest;
mod swarm;
mod swarm_backup;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod sys;
mod system;
mod time;
mod timeline;
mod top;
mod tunnel;
mod upgrade;
mod volume;
#[cfg(unix)]
mod with_token;

#[cfg(test)]
mod remote_tests;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use api::Api;
pub use api::escaped;
use context::Daemon;
pub use doctor::SwarmDoctor;
pub use format::Format;

/// A group of commands, with the flags that choose the daemon.
#[derive(Args)]
pub struct Group<T: Subcommand> {
    #[command(flatten)]
    daemon: Daemon,
    #[command(subcommand)]
    command: T,
}

#[derive(Subcommand)]
pub enum Command {
    Setup(Box<provision::Setup>),
    Takeover(Box<provision::Takeover>),
    Login(login::Login),
    /// List, choose and forget the swarms of `skep setup` and `skep login`
    #[command(subcommand)]
    Context(login::ContextCommand),
    /// Deploy a Compose project on the swarm, whole or not at all
    #[command(long_about = stack::DEPLOY_ABOUT, after_help = stack::DEPLOY_EXAMPLES)]
    #[command(alias = "up")]
    Deploy(Box<stack::Deploy>),
    #[command(flatten)]
    Verb(Box<stack::Verb>),
    /// List and change the stack's variables
    ///
    /// They are kept in the swarm, count as lines of .env, and win over the files and the shell of every later deploy.
    #[command(subcommand)]
    Env(Box<stack::EnvCommand>),
    /// Run disposable copies of the project's stack, one for each branch
    ///
    /// A preview has its own domain, variables, secrets and volumes. `skep deploy --preview NAME` makes one, and
    /// `ps`, `logs`, `exec`, `env` and the other verbs take the same flag.
    #[command(subcommand)]
    Preview(Box<stack::PreviewCommand>),
    New(starter::New),
    /// Store the logins of private registries in the swarm
    Registry(Group<registry::RegistryCommand>),
    /// Plan, list, inspect, roll back and remove stacks
    ///
    /// A stack is a deployed Compose project. Each deploy that changes it makes a revision.
    Stack(Box<Group<stack::StackCommand>>),
    /// List secrets, and set their values
    Secret(Group<blob::BlobCommand>),
    /// List configs, and set their values
    Config(Group<blob::BlobCommand>),
    /// Show alerts, sites, hosts and backups on one screen
    #[command(after_help = status::EXIT_CODES)]
    Status(status::Status),
    /// Watch and steer the swarm in the terminal; press ? for the keys
    Top(Daemon),
    /// Print the dashboard's URL, or why it is off
    Dashboard(Daemon),
    /// Manage the accounts of the dashboard; the first one switches it on
    Account(Group<accounts::AccountCommand>),
    /// Manage tokens, with which programs use the API in a role
    Token(Group<accounts::TokenCommand>),
    /// Manage the swarm's settings for the dashboard, single sign-on and alerts
    Settings(Group<settings::SettingsCommand>),
    /// Print a configuration for kubectl, Helm and k9s, with a new token
    #[command(after_help = kubeconfig::EXAMPLES)]
    Kubeconfig(kubeconfig::Kubeconfig),
    /// Show what has happened in the last 30 days: deploys, crashes with their last lines, alerts and changes
    #[command(after_help = timeline::EXAMPLES)]
    Timeline(timeline::Timeline),
    /// List and silence alerts, and test their channels
    Alert(Group<alerts::AlertCommand>),
    /// Open a shell in a task on any node
    Shell(tunnel::Shell),
    /// Forward local ports to a task on any node
    PortForward(tunnel::PortForward),
    /// Run a program that cannot send a token, such as `docker buildx`, with your token
    ///
    /// The program's DOCKER_HOST is a private socket that passes its requests on, with the token from SKEP_TOKEN or
    /// config.json.
    #[cfg(unix)]
    WithToken(with_token::WithToken),
    /// Upgrade, back up and restore the swarm itself
    Swarm(Group<swarm::SwarmCommand>),
    /// List nodes, reboot them one by one, drain one for maintenance, and bring it back
    Node(Group<node::NodeCommand>),
    /// List services, and explain what is wrong with one
    Service(Group<service::ServiceCommand>),
    /// See the containers of tasks that have sidecars, init containers, probes or hooks
    ///
    /// Labels give a service these: skep.sidecars=vpn, skep.init=migrate, skep.probe.readiness=http://:8080/ready.
    Pod(Group<pod::PodCommand>),
    /// List and run scheduled services, and read the output of their runs
    ///
    /// A label gives a service a schedule: skep.cron="30 2 * * *".
    Schedule(Group<schedule::ScheduleCommand>),
    /// See what the swarm does by itself: schedules, autoscaling, placement, image updates and canaries
    Automation(Group<automation::AutomationCommand>),
    /// Limit the CPU, memory and replicas that the operators of a stack may deploy
    Quota(Group<quota::QuotaCommand>),
    /// Test the network between the nodes
    Network(Group<network::NetworkCommand>),
    /// See, move, back up and restore the volumes of services, on all nodes
    ///
    /// A named local volume has a home: the node that has its data. Its tasks run there, or wait.
    Volume(Group<volume::VolumeCommand>),
    /// Back up and restore volumes, files and the whole swarm, and see what is protected
    #[command(after_help = backup::EXAMPLES)]
    Backup(Box<Group<backup::BackupCommand>>),
    /// Manage the place to which volumes and the swarm's state are backed up
    ///
    /// A target is a folder, an S3 bucket or an SFTP server. Each volume has a restic repository in it.
    #[command(hide = true)]
    BackupTarget(Group<backup_target::TargetCommand>),
    /// Manage the built-in proxy for HTTP and HTTPS
    ///
    /// Routes are labels of services: `skep.http=https://app.example.com`, or those of Traefik.
    Proxy(Group<proxy::ProxyCommand>),
    /// Join standard input and output to the daemon, for --host ssh://
    #[command(hide = true)]
    #[cfg(unix)]
    DialStdio(Daemon),
}

impl Command {
    pub fn run(self) -> anyhow::Result<ExitCode> {
        api::block_on(Box::pin(self.perform()))
    }

    async fn perform(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Setup(command) => Box::pin(command.run()).await?,
            Self::Takeover(command) => Box::pin(command.run()).await?,
            Self::Login(command) => command.run().await?,
            Self::Context(command) => command.run().await?,
            Self::Deploy(command) => return command.run().await,
            Self::Verb(verb) => return Box::pin(verb.run()).await,
            Self::Env(command) => return Box::pin(command.run()).await,
            Self::Preview(command) => Box::pin(command.run()).await?,
            Self::New(command) => command.run()?,
            Self::Registry(group) => registry::run(&Api::of(&group.daemon)?, group.command).await?,
            Self::Stack(group) => return stack::run(&group.daemon, group.command).await,
            Self::Secret(group) => return blob::run(&group.daemon, "secret", group.command).await,
            Self::Config(group) => return blob::run(&group.daemon, "config", group.command).await,
            Self::Status(command) => return Box::pin(command.run()).await,
            Self::Top(daemon) => top::run(&daemon).await?,
            Self::Dashboard(daemon) => println!("{}", settings::dashboard_url(&Api::of(&daemon)?).await?),
            Self::Account(it) => accounts::account(&Api::of(&it.daemon)?, it.command).await?,
            Self::Token(it) => accounts::token(&Api::of(&it.daemon)?, it.command).await?,
            Self::Settings(it) => settings::run(&Api::of(&it.daemon)?, it.command).await?,
            Self::Kubeconfig(command) => command.run().await?,
            Self::Alert(it) => alerts::run(&Api::of(&it.daemon)?, it.command).await?,
            Self::Timeline(command) => command.run().await?,
            Self::Shell(it) => return it.run().await,
            Self::PortForward(it) => it.run().await?,
            #[cfg(unix)]
            Self::WithToken(command) => return command.run().await,
            Self::Swarm(it) => swarm::run(it.daemon, it.command).await?,
            Self::Node(group) => {
                let api = Api::of(&group.daemon)?;
                suggest::near_names(&api, "/nodes", node::run(api.clone(), &group.daemon, group.command).await).await?;
            }
            Self::Service(group) => {
                let api = Api::of(&group.daemon)?;
                return suggest::near_names(&api, "/services", service::run(&api, group.command).await).await;
            }
            Self::Pod(group) => pod::run(&Api::of(&group.daemon)?, group.command).await?,
            Self::Schedule(group) => {
                let api = Api::of(&group.daemon)?;
                return suggest::near_names(&api, "/services", schedule::run(&api, group.command).await).await;
            }
            Self::Automation(group) => automation::run(&Api::of(&group.daemon)?, group.command).await?,
            Self::Quota(group) => quota::run(&Api::of(&group.daemon)?, group.command).await?,
            Self::Network(it) => return network::run(&Api::of(&it.daemon)?, it.command).await,
            Self::Volume(group) => {
                let api = Api::of(&group.daemon)?;
                suggest::near_names(&api, "/skep/volumes", volume::run(&api, group.command).await).await?;
            }
            Self::Backup(group) => Box::pin(backup::run(group.daemon, group.command)).await?,
            Self::BackupTarget(group) => backup_target::run(&group.daemon, group.command).await?,
            Self::Proxy(it) => proxy::run(&Api::of(&it.daemon)?, it.command).await?,
            #[cfg(unix)]
            Self::DialStdio(daemon) => tunnel::dial_stdio(&daemon).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
