//! skep's command-line client: the commands that talk to a daemon, with one file for each group of commands.
//!
//! The commands use only the public API. They behave like docker's: the daemon is chosen in the same way, and the
//! tables and `--format` are alike.
//!
//! Read first: [`Command`], then `api` and `format`.

mod accounts;
mod alerts;
mod aliases;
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
mod explain;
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
mod version;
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
pub use docker_hint::is_for_docker;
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

/// A command's own flags, with those that choose the daemon.
#[derive(Args)]
pub struct WithDaemon<T: Args> {
    #[command(flatten)]
    flags: T,
    #[command(flatten)]
    daemon: Daemon,
}

#[derive(Subcommand)]
pub enum Command {
    Setup(Box<provision::Setup>),
    Takeover(Box<provision::Takeover>),
    Login(login::Login),
    /// Sign out of the current swarm, as `skep context rm` does
    #[command(hide = true)]
    Logout,
    /// List, choose and forget the swarms of `skep setup` and `skep login`
    #[command(subcommand)]
    Context(login::ContextCommand),
    /// Deploy a Compose project on the swarm, whole or not at all
    #[command(long_about = stack::DEPLOY_ABOUT, after_help = stack::DEPLOY_EXAMPLES)]
    #[command(alias = "up")]
    Deploy(Box<stack::Deploy>),
    /// Deploy an earlier revision again, with its images, secrets and files
    ///
    /// It makes a new revision, and needs no Compose file. No migration runs, and the data in volumes stays as it is,
    /// unless you add --with-data. The exit codes are those of `skep deploy`.
    #[command(after_help = "Examples:
  skep rollback                 to the last good revision before the current one
  skep rollback 4               to a revision from `skep stack history`
  skep rollback --with-data     the databases go back, too
  skep rollback -p shop         outside the project's folder")]
    Rollback(Box<WithDaemon<stack::RollbackFlags>>),
    /// Set the number of a service's replicas
    #[command(after_help = "Examples:
  skep scale web=3 worker=2")]
    Scale(service::Scale),
    #[command(flatten)]
    Verb(Box<stack::Verb>),
    /// List and change the stack's variables
    ///
    /// They are kept in the swarm, count as lines of .env, and win over the files and the shell of every later deploy.
    #[command(
        subcommand,
        after_help = "Examples:
  skep env ls
  skep env set LOG_LEVEL=debug
  skep env set --secret API_KEY"
    )]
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
    /// List and inspect stacks, and compare their revisions
    ///
    /// A stack is a deployed Compose project. Each deploy that changes it makes a revision.
    Stack(Box<Group<stack::StackCommand>>),
    /// List, set and remove secrets
    #[command(after_help = "Examples:
  skep secret ls
  skep secret set shop_api_key ./key.txt    the tasks that use it restart")]
    Secret(Group<blob::BlobCommand>),
    /// List, set and remove configs
    Config(Group<blob::BlobCommand>),
    /// Show alerts, sites, hosts and backups on one screen
    #[command(after_help = status::EXAMPLES)]
    Status(status::Status),
    /// Say why a service is not working, and what to do
    ///
    /// The first line names the cause. For a single service, the last lines list what was checked, and what was not.
    #[command(after_help = "Examples:
  skep explain             all services of the project in this folder
  skep explain web         one of them
  skep explain shop_web    outside the project's folder")]
    Explain(WithDaemon<explain::Explain>),
    /// Watch and steer the swarm in the terminal; press ? for the keys
    ///
    /// Without a terminal, it prints the services once, with their use of CPU and memory.
    Top(Daemon),
    /// Print the dashboard's URL, or why it is off
    Dashboard(Daemon),
    /// Let people sign in to the dashboard and to skep, each in a role
    ///
    /// The first account switches the dashboard on. A CI job gets a token instead: see `skep token`.
    #[command(after_help = "Examples:
  skep account create ada --role admin
  skep account create ben --role operator:shop    may deploy only the stack shop
  skep account rm ben")]
    Account(Group<accounts::AccountCommand>),
    /// Create and remove tokens for CI jobs and other programs
    #[command(after_help = "Examples:
  skep token create ci --role operator:shop    the job needs it as SKEP_TOKEN, and the dashboard's URL as SKEP_URL
  skep token rm ci")]
    Token(Group<accounts::TokenCommand>),
    /// Manage the swarm's settings: where alerts go, the dashboard, single sign-on and the proxy
    #[command(after_help = "Examples:
  skep settings ls
  skep settings set alerts.ntfy=https://ntfy.example.com/swarm")]
    Settings(Group<settings::SettingsCommand>),
    /// Print a configuration for kubectl, Helm and k9s, with a new token
    #[command(after_help = kubeconfig::EXAMPLES)]
    Kubeconfig(kubeconfig::Kubeconfig),
    /// Show the deploys, crashes, alerts and changes of the last 30 days
    #[command(after_help = timeline::EXAMPLES)]
    Timeline(timeline::Timeline),
    /// List and silence alerts, and test their channels
    #[command(after_help = "Examples:
  skep settings set alerts.ntfy=https://ntfy.example.com/swarm    `skep settings ls` has mail and chats, too
  skep alert test
  skep alert silence node2 --for 2h")]
    Alert(Group<alerts::AlertCommand>),
    /// Open a shell in a task on any node, as `skep exec SERVICE sh` does
    #[command(hide = true)]
    Shell(tunnel::Shell),
    /// Reach a service's port from this machine, without publishing it
    #[command(after_help = "Examples:
  skep port-forward db 5432          then connect to localhost:5432
  skep port-forward db 15432:5432    with another local port")]
    PortForward(tunnel::PortForward),
    /// Run a program that cannot send a token, such as `docker buildx`, with your token
    ///
    /// The program's DOCKER_HOST is a private socket that passes its requests on, with the token from SKEP_TOKEN or
    /// config.json.
    #[cfg(unix)]
    WithToken(with_token::WithToken),
    /// Upgrade skep on all servers, one after the other; containers keep running
    ///
    /// Every host checks the file first. Workers are upgraded before managers, and the leader last. The upgrade stops
    /// at the first host after which the swarm is unwell. A host whose new daemon does not come up gets its old program
    /// back. Hosts that run the build already are skipped, so the command can be run again.
    #[command(after_help = "Examples:
  skep upgrade                 to the release at the address from which this client came
  skep upgrade --dry-run       every host only checks the release
  skep upgrade ./skep.deb      to a file")]
    Upgrade(Box<WithDaemon<upgrade::Upgrade>>),
    /// Print the versions of this client and of the servers
    #[command(after_help = "Examples:
  skep version
  skep version --format '{{.Client}}'")]
    Version(version::Version),
    /// Manage the tokens with which hosts join the swarm by hand
    Swarm(Group<swarm::SwarmCommand>),
    /// List, reboot, drain and remove servers, and see what fills their disks
    #[command(after_help = "Examples:
  skep node ls
  skep node df node2       what fills its disk
  skep node reboot         all servers, one by one
  skep node drain node2    moves its tasks and data away, before `skep node rm node2`

`skep setup` adds a server.")]
    Node(Group<node::NodeCommand>),
    /// List the services of all stacks
    Service(Group<service::ServiceCommand>),
    /// See the containers of tasks that have sidecars, init containers, probes or hooks
    ///
    /// Labels give a service these: skep.sidecars=vpn, skep.init=migrate, skep.probe.readiness=http://:8080/ready.
    Pod(Group<pod::PodCommand>),
    /// List and run scheduled services, and read the output of their runs
    ///
    /// A label gives a service a schedule: skep.cron="30 2 * * *".
    #[command(after_help = "Examples:
  skep schedule ls
  skep schedule run report     now, and wait for its end
  skep schedule logs report    the output of its last run")]
    Schedule(Group<schedule::ScheduleCommand>),
    /// See what the swarm does by itself: schedules, autoscaling, placement, image updates and canaries
    Automation(Group<automation::AutomationCommand>),
    /// Limit the CPU, memory and replicas that the operators of a stack may deploy
    Quota(Group<quota::QuotaCommand>),
    /// Test the network between the nodes, which `skep doctor` does, too
    #[command(hide = true)]
    Network(Group<network::NetworkCommand>),
    /// List, move, copy, import and export the volumes of services, and undo mistakes
    ///
    /// A named local volume has a home: the node that has its data. Its tasks run there, or wait.
    #[command(after_help = "Examples:
  skep volume ls
  skep volume move data node2
  skep volume export data data.tar
  skep volume undo data    after a wrong restore or removal")]
    Volume(Group<volume::VolumeCommand>),
    /// Back up and restore volumes, single files or the whole swarm
    #[command(after_help = backup::EXAMPLES)]
    Backup(Box<Group<backup::BackupCommand>>),
    /// Manage the place to which volumes and the swarm's state are backed up
    ///
    /// A target is a folder, an S3 bucket or an SFTP server. Each volume has a restic repository in it.
    #[command(hide = true)]
    BackupTarget(Group<backup_target::TargetCommand>),
    /// List the routes and certificates of the built-in proxy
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
            Self::Logout => login::sign_out().await?,
            Self::Context(command) => command.run().await?,
            Self::Deploy(command) => return command.run().await,
            Self::Rollback(it) => return stack::run(&it.daemon, stack::StackCommand::Rollback(it.flags)).await,
            Self::Scale(command) => command.run().await?,
            Self::Verb(verb) => return Box::pin(verb.run()).await,
            Self::Env(command) => return Box::pin(command.run()).await,
            Self::Preview(command) => Box::pin(command.run()).await?,
            Self::New(command) => Box::pin(command.run()).await?,
            Self::Registry(group) => registry::run(&Api::of(&group.daemon)?, group.command).await?,
            Self::Stack(group) => return stack::run(&group.daemon, group.command).await,
            Self::Secret(group) => return blob::run(&group.daemon, "secret", group.command).await,
            Self::Config(group) => return blob::run(&group.daemon, "config", group.command).await,
            Self::Status(command) => return Box::pin(command.run()).await,
            Self::Explain(it) => {
                let api = Api::of(&it.daemon)?;
                return suggest::near_names(&api, "/services", it.flags.run(&api).await).await;
            }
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
            Self::Upgrade(it) => Box::pin(it.flags.run(Api::of(&it.daemon)?)).await?,
            Self::Version(command) => command.run().await?,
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
