//! Tests that no skep process loads the host's NSS (Name Service Switch) modules. A host name that only such a module
//! knows must still resolve.
//!
//! `scripts/check-names` checks the same with the real modules of several Debian releases.

use std::process::Command;

use skep_e2e::{Lab, Ran, Registry, client_binary, skep_binary};

/// Knows the name `only.module.test`, and writes down every program that loads it.
const MODULE: &str = r#"
#include <netdb.h>
#include <nss.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

__attribute__((constructor)) static void note_program(void) {
    char program[4096] = {0};
    FILE *notes = fopen(NOTES, "a");
    if (notes && readlink("/proc/self/exe", program, sizeof program - 1) > 0) fprintf(notes, "%s\n", program);
    if (notes) fclose(notes);
}

enum nss_status _nss_standin_gethostbyname2_r(
    const char *name, int family, struct hostent *host, char *buffer, size_t size, int *error, int *host_error) {
    static char loopback[] = {127, 0, 0, 1}, *addresses[] = {loopback, NULL}, *aliases[] = {NULL};
    if (family != AF_INET || strcmp(name, "only.module.test")) {
        *host_error = HOST_NOT_FOUND;
        return NSS_STATUS_NOTFOUND;
    }
    *host = (struct hostent){"only.module.test", aliases, AF_INET, sizeof loopback, addresses};
    return NSS_STATUS_SUCCESS;
}
"#;

const NSSWITCH: &str =
    "hosts: standin files dns\npasswd: standin files\ngroup: standin files\nservices: standin files\n";

#[test]
fn names_of_the_hosts_modules_resolve_and_no_module_is_loaded() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).to_str().expect("a plain path").to_owned();
    std::fs::write(path("module.c"), MODULE).expect("a file");
    std::fs::write(path("nsswitch.conf"), NSSWITCH).expect("a file");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", &format!("-DNOTES=\"{}\"", path("notes")), &path("module.c"), "-o"]);
    Ran::new("cc".into(), compiler.arg(path("libnss_standin.so.2")).output().expect("cc runs")).ok();

    let lab = Lab::launch(&["--workers", "0", "--no-swarm"], &[("LD_LIBRARY_PATH", &path(""))]);
    if lab.is_dockerd() {
        return;
    }
    let _registry = Registry::start(&lab);
    lab.give_busybox();
    lab.on(1, &["mount", "--bind", &path("nsswitch.conf"), "/etc/nsswitch.conf"]).ok();

    // A registry needs no TLS if its name leads to the loopback address.
    lab.docker(1, "tag busybox only.module.test:5000/busybox").ok();
    lab.docker(1, "push only.module.test:5000/busybox").ok();
    lab.docker(1, "pull nobody.knows.test/busybox").fails("lookup nobody.knows.test");

    // Without HOME, the client looks its user up.
    for program in [skep_binary(), client_binary()] {
        let libraries = format!("LD_LIBRARY_PATH={}", path(""));
        let program = program.to_str().expect("a plain path");
        let run = |words: &[&str]| lab.on(1, &[&["env", "-i", &libraries, program], words].concat());
        run(&["stack", "ls", "--host", "tcp://only.module.test:5000"]).fails("the daemon answered 404");
        run(&["context", "ls"]).ok();
    }

    let notes = std::fs::read_to_string(path("notes")).expect("the module was loaded");
    assert!(notes.lines().all(|program| program.ends_with("/getent")), "{notes}");
}
