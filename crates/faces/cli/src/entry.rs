//! The code around `main` that the full `skep` binary and the client-only binary share: it parses the command line,
//! runs the command, and prints its error.

use std::ffi::OsString;
use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;

use anyhow::Context;
use clap::error::ErrorKind;
use clap_complete::Shell;
use skep_model::error::RpcCode;
use skep_model::text::plain;

use crate::docker_hint;
use crate::lost_daemon::{ASK_THE_DOCTOR, Lost, local_crash};

/// The completion scripts call this program with this variable, so that it can ask the daemon for names.
const COMPLETE: &str = "SKEP_COMPLETE";

/// Commands that can print a plan.
const PLANNERS: [&str; 4] = ["deploy", "up", "rollback", "stack"];

/// Parses the command line, runs it, and prints its error.
pub fn main<T: clap::Parser>(mut arguments: Vec<OsString>, run: fn(T) -> anyhow::Result<ExitCode>) -> ExitCode {
    clap_complete::CompleteEnv::with_factory(T::command).var(COMPLETE).complete();
    let cli = match parse(&mut arguments) {
        Ok(cli) => cli,
        // clap exits with 2, by which a plan reports changes.
        Err(error)
            if error.use_stderr() && arguments.get(1).is_some_and(|word| PLANNERS.iter().any(|it| word == it)) =>
        {
            let _ = error.print();
            return ExitCode::FAILURE;
        }
        Err(error) => error.exit(),
    };
    until_output_is_closed(|| {
        run(cli).unwrap_or_else(|error| {
            for line in format!("skep: {error:#}").lines() {
                eprintln!("{}", plain(&without_request(&RpcCode::removed_from(line))));
            }
            if let Some(advice) = advice(&error) {
                eprintln!("{advice}");
            }
            ExitCode::FAILURE
        })
    })
}

/// Removes the HTTP method and path from the refusal of a role, because the user has typed neither.
fn without_request(line: &str) -> String {
    let shortened = || {
        let (caller, rest) = line.split_once(") may not ")?;
        let (request, reason) = rest.split_once(": ")?;
        let (method, _) = request.split_once(" /")?;
        method.bytes().all(|letter| letter.is_ascii_uppercase()).then(|| format!("{caller}) may not do this: {reason}"))
    };
    shortened().unwrap_or_else(|| line.to_owned())
}

/// Reads a command line, which begins with the program's name. Aliases are replaced in it.
pub fn parse<T: clap::Parser>(arguments: &mut Vec<OsString>) -> Result<T, clap::Error> {
    crate::aliases::rewrite(arguments);
    let program = crate::help::with_list(T::command(), arguments);
    match program.try_get_matches_from(&*arguments) {
        Ok(mut matches) => T::from_arg_matches_mut(&mut matches),
        Err(error) if error.kind() == ErrorKind::InvalidSubcommand => match docker_hint::passed_on(arguments) {
            Some(for_docker) => T::try_parse_from(for_docker),
            None => Err(with_docker_hint(error, arguments)),
        },
        Err(error) => Err(error),
    }
}

/// `println!` panics once its reader has left, as in `skep … | head`. The program then ends silently, as by SIGPIPE.
fn until_output_is_closed(work: impl FnOnce() -> ExitCode) -> ExitCode {
    const AS_BY_SIGPIPE: u8 = 141;
    let is_closed = |message: &str| message.starts_with("failed printing to std") && message.contains("pipe");
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !info.payload_as_str().is_some_and(is_closed) {
            report(info);
        }
    }));
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| match payload.downcast_ref::<String>() {
        Some(message) if is_closed(message) => AS_BY_SIGPIPE.into(),
        Some(_) | None => panic::resume_unwind(payload),
    })
}

/// Replaces the error about an unknown subcommand if the docker CLI has that command.
fn with_docker_hint(error: clap::Error, arguments: &[OsString]) -> clap::Error {
    match docker_hint::hint(arguments) {
        Some(hint) => {
            let swarm = crate::context::Daemon { host: None, context: None }.known().ok().flatten();
            let flag = swarm.map(|(name, _)| format!("For the swarm {name}, docker needs `--context {name}`.\n"));
            clap::Error::raw(error.kind(), format!("{hint}\n{}", flag.unwrap_or_default()))
        }
        None => error,
    }
}

pub fn print_completion(shell: Shell) -> anyhow::Result<ExitCode> {
    let shells = clap_complete::env::Shells::builtins();
    let completer = shells.completer(&shell.to_string()).context("there is no completion for this shell")?;
    let mut out = std::io::stdout();
    completer.write_registration(COMPLETE, "skep", "skep", "skep", &mut out)?;
    if shell == Shell::Zsh {
        // zsh loads an installed script at the first Tab, which would complete nothing.
        writeln!(out, r#"if [ "$funcstack[1]" = _skep ]; then _clap_dynamic_completer_skep "$@"; fi"#)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn advice(error: &anyhow::Error) -> Option<String> {
    let is_laptop =
        |host: &str| host == crate::context::DEFAULT_HOST || host.starts_with("npipe:") || host.contains("/.docker/");
    let is_denied = |cause: &(dyn std::error::Error + 'static)| {
        cause.downcast_ref::<std::io::Error>().is_some_and(|cause| cause.kind() == std::io::ErrorKind::PermissionDenied)
    };
    if error.is::<Lost>() {
        return Some(ASK_THE_DOCTOR.to_owned());
    }
    if let Some(skep_client::Error::Connect { host, .. }) = error.downcast_ref()
        && host == crate::context::DEFAULT_HOST
        && let Some(crash) = local_crash()
    {
        return Some(crash);
    }
    match error.downcast_ref()? {
        skep_client::Error::Connect { host, .. } if host.starts_with("unix:") && error.chain().any(is_denied) => Some(
            "The socket is for root and the group docker: use sudo, or join that group and sign in again.".to_owned(),
        ),
        skep_client::Error::Connect { host, .. } | skep_client::Error::UnknownRequest(host) if is_laptop(host) => {
            Some("For a swarm on other machines, run `skep setup USER@HOST` or `skep login URL` first.".to_owned())
        }
        skep_client::Error::Refused { status: hyper::StatusCode::UNAUTHORIZED, .. } => {
            Some("`skep login` signs in again. A job needs SKEP_TOKEN.".to_owned())
        }
        skep_client::Error::NoAnswer(_) => crate::other_manager::switch(),
        // Docker's API has only this text for a host that was demoted or has left.
        skep_client::Error::Refused { message, .. } if message.starts_with("This node is not a swarm manager") => {
            crate::other_manager::switch()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_role_is_shown_without_method_and_path() {
        let refusal = "token ci (operator:shop) may not POST /skep/stacks/shop/plan: service web: it needs an admin";
        assert_eq!(
            without_request(refusal),
            "token ci (operator:shop) may not do this: service web: it needs an admin"
        );
        let other = "token ci (operator:shop) may not mount /etc: it needs an admin";
        assert_eq!(without_request(other), other);
    }
}
