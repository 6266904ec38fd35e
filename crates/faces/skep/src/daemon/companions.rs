//! `skep companion NAME`: runs one of the daemon's helper processes, such as the reverse proxy. These processes keep
//! carrying network traffic while the daemon restarts (ADR 0035).

use std::io;
use std::process::ExitCode;

use skep_net::link::Namespace;
use skep_net::{RelayService, TunnelService};
use skep_node::ProxyService;
use skep_os::companion::{KEEPER, KeptSockets, PROXY, RELAY, TUNNEL, serve};

use super::logging;

/// Runs a companion. The arguments are its name, the log's level and the log's format.
pub(crate) fn main(mut words: impl Iterator<Item = String>) -> ExitCode {
    let [name, level, format] = std::array::from_fn(|_| words.next().unwrap_or_default());
    if name != KEEPER {
        logging::start_for_companion(&level, &format);
        skep_os::memory::release_large_blocks();
        // The daemon has raised the limit. This grows the table of open files before there are threads.
        let _ = super::raise_open_files_limit();
    }
    let served = match name.as_str() {
        KEEPER => serve(c"skep-sockets", &mut KeptSockets::default()),
        PROXY => serve(c"skep-proxy", &mut ProxyService::default()),
        RELAY => serve(c"skep-relay", &mut RelayService::default()),
        TUNNEL => Namespace::current().and_then(|host| serve(c"skep-tunnel", &mut TunnelService::new(host))),
        _ => Err(io::Error::other("only the daemon runs this command")),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, process = name, "a companion process has failed");
            ExitCode::FAILURE
        }
    }
}
