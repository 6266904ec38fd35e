//! The end-to-end tests, one module for each subject. They are one program, because linking many takes minutes.

mod absent;
mod adopt;
mod anywhere;
mod api_versions;
mod archives;
mod attachable;
mod automation;
mod backups;
mod build_cache;
mod build_files;
mod build_language;
mod build_outputs;
mod build_steps;
mod clients;
mod cluster;
mod containers;
mod copies;
mod crashes;
mod credentials;
mod daemon_options;
mod database;
mod deploy;
mod digests;
mod disk_space;
mod doctor;
mod drops;
mod encrypted;
mod endpoints;
mod explain;
mod faults;
mod files;
mod flags;
mod host_modules;
mod hostnames;
mod hosts;
mod identity;
mod images;
mod ipv6;
mod jobs;
mod kubernetes;
mod lab;
mod linearizable;
mod locks;
mod log_servers;
mod logs;
mod macvlan;
mod managers;
mod mesh;
mod nat;
mod network_faults;
mod networks;
mod node_local;
mod nodes;
mod old_data_root;
mod old_kernels;
mod one_writer;
mod operations;
mod owner;
mod plugins;
mod pods;
mod power_cuts;
mod proxy;
mod refusals;
mod released;
mod removal;
mod resources;
mod scheduling;
mod secrets;
mod security;
mod servers;
mod services;
mod settings;
mod sharing;
mod small_hosts;
mod stacks;
mod swarm;
mod systemd;
mod traffic;
mod tutorials;
mod updates;
mod upkeep;
mod visitors;
mod volume_homes;
mod volumes;
mod watching;

/// Cargo would ignore a file that is not named above.
#[test]
fn every_subject_is_a_module() {
    let declared = include_str!("main.rs");
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests")).unwrap() {
        let path = entry.unwrap().path();
        let subject = path.file_stem().unwrap().to_string_lossy();
        let is_subject = !["main", "data"].contains(&&*subject);
        assert!(
            !is_subject || declared.contains(&format!("\nmod {subject};")),
            "add `mod {subject};` to tests/main.rs"
        );
    }
}
