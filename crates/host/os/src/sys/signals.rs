//! The handler of fatal signals. It allocates nothing and takes no lock, because the process may be in any state.

use std::ffi::{CString, c_int, c_void};
use std::io::{Cursor, Write};
use std::sync::OnceLock;

use skep_model::nodes::crash::{FATAL_SIGNALS, signal_name};

type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);

/// The watched process, and its file. A forked child has a copy of this, and must leave the file alone.
static WATCHED: OnceLock<(u32, CString)> = OnceLock::new();
/// The standard library's handler, which says so if a thread has overflowed its stack.
static OVERFLOW_HANDLER: OnceLock<Handler> = OnceLock::new();

/// Makes a fatal signal print a line and end the process without a core, which would have keys and secrets in it.
/// Programs that this process executes are not affected, so containers dump their cores as under dockerd.
pub fn catch_fatal_signals() {
    for (signal, _) in FATAL_SIGNALS {
        // SAFETY: zero is a value of every field, and the calls only read and fill these structs.
        let (mut earlier, mut action): (libc::sigaction, libc::sigaction) = unsafe { std::mem::zeroed() };
        // SAFETY: as above.
        unsafe { libc::sigaction(signal, std::ptr::null(), &raw mut earlier) };
        if earlier.sa_sigaction == libc::SIG_IGN {
            continue;
        }
        if signal == libc::SIGSEGV && earlier.sa_flags & libc::SA_SIGINFO != 0 {
            // SAFETY: with this flag, the field is the address of such a function.
            let _ = OVERFLOW_HANDLER.set(unsafe { std::mem::transmute::<usize, Handler>(earlier.sa_sigaction) });
        }
        action.sa_sigaction = die as Handler as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_NODEFER;
        // SAFETY: the handler makes only calls that are safe in a signal handler.
        unsafe { libc::sigaction(signal, &raw const action, std::ptr::null_mut()) };
    }
}

pub(crate) fn watch(file: CString) {
    extern "C" fn at_exit() {
        unwatch();
    }
    if WATCHED.set((std::process::id(), file)).is_ok() {
        // SAFETY: the function exists as long as the process.
        unsafe { libc::atexit(at_exit) };
    }
}

/// Removes this process's file. Call it before executing another release, which may not know the file.
pub fn unwatch() {
    if let Some(file) = own_file() {
        // SAFETY: the path ends with a zero byte.
        unsafe { libc::unlink(file.as_ptr()) };
    }
}

fn own_file() -> Option<&'static CString> {
    let (pid, file) = WATCHED.get()?;
    (*pid == std::process::id()).then_some(file)
}

extern "C" fn die(signal: c_int, details: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: these calls are safe in a signal handler, and every pointer is to a local buffer, to a path that is never
    // freed, or from the kernel. The standard library's handler gets the arguments that the kernel would give it.
    unsafe {
        let not_dumpable: libc::c_ulong = 0;
        libc::prctl(libc::PR_SET_DUMPABLE, not_dumpable);
        // With `SA_RESETHAND`, a second thread with the same fault could dump a core before the line above.
        libc::signal(signal, libc::SIG_DFL);
        if let Some(file) = own_file() {
            let record = libc::open(file.as_ptr(), libc::O_WRONLY | libc::O_APPEND | libc::O_CLOEXEC);
            write_line(record, format_args!("{signal} {}", libc::time(std::ptr::null_mut())));
        }
        let (pid, name) = (std::process::id(), signal_name(signal));
        write_line(libc::STDERR_FILENO, format_args!("skep: process {pid} died of {name}"));
        if signal == libc::SIGSEGV
            && let Some(handler) = OVERFLOW_HANDLER.get()
        {
            // It aborts after an overflow, which is no second crash.
            libc::signal(libc::SIGABRT, libc::SIG_DFL);
            handler(signal, details, context);
        }
        libc::raise(signal);
        // The first process of a PID namespace survives its own signal.
        libc::_exit(128 + signal);
    }
}

fn write_line(descriptor: c_int, text: std::fmt::Arguments<'_>) {
    let mut line = Cursor::new([0; 80]);
    let _ = writeln!(line, "{text}");
    let length = usize::try_from(line.position()).unwrap_or(0);
    // SAFETY: the buffer has that many bytes. A descriptor that is not open gives an error.
    unsafe { libc::write(descriptor, line.get_ref().as_ptr().cast(), length) };
}
