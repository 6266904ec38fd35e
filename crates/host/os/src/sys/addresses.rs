//! skep's replacement for `getaddrinfo`. The linker redirects every call of `getaddrinfo` in the binary to this
//! replacement. [`crate::names`] explains how a name is resolved.

use std::ffi::{CStr, CString, c_char, c_int};
use std::sync::Once;

use libc::addrinfo;

use crate::names;

pub type AddrInfo = addrinfo;
pub type GetAddrInfo = unsafe extern "C" fn(*const c_char, *const c_char, *const addrinfo, *mut *mut addrinfo) -> c_int;

unsafe extern "C" {
    /// Sets the sources of a database, in place of those in `nsswitch.conf`.
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
}

/// Does what getaddrinfo(3) does. `built_in` is the C library's own function.
///
/// # Safety
///
/// The pointers must be valid as for getaddrinfo(3).
pub unsafe fn getaddrinfo(
    built_in: GetAddrInfo,
    name: *const c_char,
    service: *const c_char,
    hints: *const addrinfo,
    result: *mut *mut addrinfo,
) -> c_int {
    static CONFIGURED: Once = Once::new();
    // SAFETY: both texts end with a zero byte, and no look-up runs before this has returned.
    CONFIGURED.call_once(|| _ = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), names::BUILT_IN.as_ptr()) });

    // SAFETY: the caller's name is null or ends with a zero byte.
    let text = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) }.to_string_lossy());
    let addresses = names::ask_host(&text.unwrap_or_default());
    let mut list: *mut addrinfo = std::ptr::null_mut();
    let mut end = &raw mut list;
    // SAFETY: the C library turns each address into entries, which fit the hints. Its `freeaddrinfo` frees a list entry
    // by entry, so lists can be joined. `end` always points to the null pointer that ends the joined list.
    unsafe {
        for address in addresses.into_iter().filter_map(|address| CString::new(address).ok()) {
            let mut entries = std::ptr::null_mut();
            if built_in(address.as_ptr(), service, hints, &raw mut entries) == 0 {
                *end = entries;
            }
            while !(*end).is_null() {
                end = &raw mut (**end).ai_next;
            }
        }
        if list.is_null() {
            // This also tells a name that does not exist from a server that does not answer, which `getent` cannot.
            return built_in(name, service, hints, result);
        }
        *result = list;
    }
    0
}
