//! Has the linker put the functions of `src/sys.rs` in place of the C library's.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |setting: &str, value: &str| env::var(setting).is_ok_and(|given| given == value);
    if is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo::rustc-link-arg=-Wl,--wrap=getaddrinfo,--wrap=__libc_dlopen_mode");
    }
}
