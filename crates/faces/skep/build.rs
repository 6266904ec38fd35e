//! The build script of `skep`. It makes sure that the binary is linked statically, and passes the linker the options
//! that make the binary smaller.
//!
//! The binary must be static because it also runs inside containers, as `--init` and in the image `skep/whoami`. A
//! container's file system lacks the host's shared libraries. `.cargo/config.toml` normally asks for static linking,
//! but some commands, such as `cargo install --git`, do not read that file.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Libraries that the standard library and libseccomp request from the linker. Since glibc 2.34 some of them are empty.
const LIBRARIES: [&str; 7] = ["c", "m", "dl", "pthread", "rt", "util", "seccomp"];

/// The first keeps one copy of functions with the same code, and needs lld or mold. The second needs glibc 2.36.
const SHRINKING_OPTIONS: [&str; 2] = ["-Wl,--icf=all", "-Wl,-z,pack-relative-relocs"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The profile dev keeps every function, so that backtraces name the right ones.
    if !cfg!(debug_assertions) {
        for option in SHRINKING_OPTIONS.into_iter().filter(|option| works_here(option)) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
    if setting("CARGO_CFG_TARGET_OS") != "linux" || setting("CARGO_CFG_TARGET_ENV") != "gnu" {
        return;
    }
    // The replacements are in `cli/src/sys.rs`.
    println!("cargo::rustc-link-arg=-Wl,--wrap=getaddrinfo,--wrap=__libc_dlopen_mode");
    if setting("CARGO_CFG_TARGET_FEATURE").split(',').any(|feature| feature == "crt-static") {
        return;
    }
    let folder = PathBuf::from(setting("OUT_DIR"));
    match link_statically(&folder) {
        Ok(()) => {
            println!("cargo::rustc-link-search=native={}", folder.display());
            println!("cargo::rustc-link-arg=-static-pie");
        }
        Err(missing) => println!(
            "cargo::warning={missing} was not found, so skep is linked dynamically: `docker run --init` and the image \
             skep/whoami will not work. Install it (Debian: libc6-dev and libseccomp-dev) and build again."
        ),
    }
}

/// Returns a variable that cargo sets for build scripts, or nothing if it is not set.
fn setting(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Links an empty program with the option, and runs it: an older glibc crashes on packed relocations only at the start.
fn works_here(option: &str) -> bool {
    let program = Path::new(&setting("OUT_DIR")).join("probe");
    let source = program.with_extension("rs");
    let mut rustc = Command::new(setting("RUSTC"));
    rustc.arg(&source).arg("-o").arg(&program).args(["--target", &setting("TARGET")]);
    rustc.args(setting("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.arg(format!("-Clink-arg={option}"));
    let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    fs::write(&source, "fn main() {}").is_ok() && succeeds(&mut rustc) && succeeds(&mut Command::new(&program))
}

/// The compiler requests shared libraries by name and looks in this folder first. Each file here is a linker script
/// that names the static library.
fn link_statically(folder: &Path) -> Result<(), String> {
    let compiler = [find("libgcc_eh.a")?, find("libgcc.a")?];
    redirect(folder, "gcc_s", &compiler)?;
    for name in LIBRARIES {
        let [unwinder, builtins] = compiler.clone();
        redirect(folder, name, &[find(&format!("lib{name}.a"))?, unwinder, builtins])?;
    }
    Ok(())
}

fn redirect(folder: &Path, name: &str, archives: &[String]) -> Result<(), String> {
    let path = folder.join(format!("lib{name}.so"));
    fs::write(&path, format!("GROUP({})\n", archives.join(" "))).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the archive's path, which the C compiler knows.
fn find(archive: &str) -> Result<String, String> {
    let answer = Command::new("cc").arg(format!("-print-file-name={archive}")).output();
    let path = answer.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    // If the compiler does not find the archive, it returns the name without a folder.
    if path.contains('/') { Ok(path) } else { Err(archive.to_owned()) }
}
