//! Protects `skep takeover` from being interrupted while the services are down.
//!
//! The command stops the services to switch between Docker and skep. If the command ended then, nothing would start the
//! services again. So during that time, the command survives the closing of its terminal and one Ctrl-C.

use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use skep_provision::takeover::Stage;

use crate::provision::fleet::say;
use crate::system::{hangups, interrupts};

/// The exit code that a shell gives for Ctrl-C.
const INTERRUPTED: i32 = 130;

static IS_OUTAGE: AtomicBool = AtomicBool::new(false);

/// Makes the process outlive its terminal and one Ctrl-C, if the stage is one of an outage.
pub(super) fn protect(stage: &Stage) {
    static HANDLERS: Once = Once::new();
    IS_OUTAGE.store(stage.is_outage(), Ordering::Relaxed);
    if stage.is_outage() {
        HANDLERS.call_once(handle_signals);
    }
}

fn handle_signals() {
    let (Ok(mut interrupts), Ok(mut hangups)) = (interrupts(), hangups()) else { return };
    tokio::spawn(async move {
        let mut was_warned = false;
        loop {
            let is_ctrl_c = tokio::select! {
                Some(()) = interrupts.recv() => true,
                Some(()) = hangups.recv() => false,
                else => return,
            };
            if !IS_OUTAGE.load(Ordering::Relaxed) {
                break;
            } else if is_ctrl_c && was_warned {
                say("THE SERVICES ARE DOWN. Run the same command again, or with --back.");
                break;
            } else if is_ctrl_c {
                say("The services are down, so the switch goes on. A second Ctrl-C ends it, and leaves them down.");
                was_warned = true;
            }
        }
        std::process::exit(INTERRUPTED);
    });
}
