//! Build script: tells the linker to replace glibc's `getaddrinfo` and `__libc_dlopen_mode` with the functions in
//! `src/sys.rs`.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |setting: &str, value: &str| env::var(setting).is_ok_and(|given| given == value);
    if is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo::rustc-link-arg=-Wl,--wrap=getaddrinfo,--wrap=__libc_dlopen_mode");
    }
}
