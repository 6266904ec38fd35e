//! Replaces two functions of the statically linked C library, in both the full and the client-only `skep` binary.
//! [`skep_os::names`] says why.
//!
//! The build scripts pass `--wrap` to the linker. The linker then sends every call of a function `f` to `__wrap_f`, and
//! every call of `__real_f` to the original function.

use std::ffi::{c_char, c_int, c_void};

use skep_os::{AddrInfo, getaddrinfo};

unsafe extern "C" {
    fn __real_getaddrinfo(
        name: *const c_char,
        service: *const c_char,
        hints: *const AddrInfo,
        result: *mut *mut AddrInfo,
    ) -> c_int;
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const AddrInfo,
    result: *mut *mut AddrInfo,
) -> c_int {
    // SAFETY: the arguments are those of a call of getaddrinfo(3).
    unsafe { getaddrinfo(__real_getaddrinfo, name, service, hints, result) }
}

/// The C library loads all its modules through this function: for names, users, groups and character sets. It takes
/// this answer for a module that is not installed.
#[unsafe(no_mangle)]
extern "C" fn __wrap___libc_dlopen_mode(_file: *const c_char, _mode: c_int) -> *mut c_void {
    std::ptr::null_mut()
}
