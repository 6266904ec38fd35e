//! Arguments of `skep proxy`.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum ProxyCommand {
    /// List the routers, highest priority first, and what is wrong with them
    #[command(visible_alias = "list")]
    Ls(ListFormat),
    /// List the certificates, and why an order failed
    Certificates(ListFormat),
    /// List the settings
    Settings(ListFormat),
    /// Change settings; they have the names of Traefik's flags
    #[command(after_help = "Examples:
  skep proxy set certificatesresolvers.default.acme.email=ops@example.com
  skep proxy set --entrypoints.web.http.redirections.entrypoint.to=websecure --accesslog
  skep proxy set enabled=false")]
    Set {
        /// A key alone means KEY=true; --host must come before the settings
        #[arg(required = true, allow_hyphen_values = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Remove settings, with all that are below them
    Unset {
        #[arg(required = true, allow_hyphen_values = true, value_name = "KEY")]
        keys: Vec<String>,
    },
    /// Repeat failed orders of certificates now
    Retry,
    /// Print the root certificate of the authority for private names
    Ca,
}

#[derive(Debug, Args)]
pub(crate) struct ListFormat {
    /// Output format
    #[arg(long, default_value = "table", value_parser = ["table", "json"])]
    pub(crate) format: String,
}
