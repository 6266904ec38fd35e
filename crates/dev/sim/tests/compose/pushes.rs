//! Tests of the rights of a commit on a followed branch. An admin has deployed the stack and set the watch up.

use crate::owner::{Answer, Flags, Owner};

const SITE: &str = "
services:
  web:
    image: app:1
    labels: {skep.http: 'https://shop.example.com', skep.http.port: 80}
    ports: ['2222:22']
    cap_add: [NET_ADMIN]
    secrets: [key]
    volumes: ['/srv/media:/media:ro', 'data:/data']
    environment: {MODE: first}
secrets: {key: {file: key.txt}}
volumes: {data: {}}
";

fn site() -> Owner {
    let mut owner = Owner::with(&[("compose.yaml", SITE), ("key.txt", "first-key-1111")]);
    owner.deploy();
    owner
}

fn push(owner: &mut Owner, compose: &str) -> Answer {
    owner.save("compose.yaml", compose);
    owner.try_deploy(Flags { is_followed: true, ..Flags::default() })
}

#[test]
fn a_push_keeps_what_an_admin_has_given_and_adds_what_stays_in_the_stack() {
    let mut owner = site();
    owner.save("key.txt", "second-key-2222");
    let worker = "services:\n  worker: {image: 'app:2', volumes: ['queue:/queue']}";
    let next =
        SITE.replace("app:1", "app:2").replace("services:", worker).replace("{data: {}}", "{data: {}, queue: {}}");
    push(&mut owner, &next).unwrap();
    assert_eq!([&owner.container("web").image, &owner.container("worker").image], ["app:2", "app:2"]);
    assert_eq!(owner.value("web", "key"), "second-key-2222");
}

#[test]
fn a_push_that_needs_more_is_refused_until_an_admin_has_deployed_it() {
    for (old, new, named) in [
        ("cap_add:", "privileged: true\n    cap_add:", "privileged"),
        ("/srv/media:", "/etc:", "the mount /etc"),
        ("2222:22", "2223:22", "the published port 2223"),
        ("shop.example.com", "bank.example.com", "these routes"),
    ] {
        let (mut owner, wider) = (site(), SITE.replace(old, new));
        let refusal = push(&mut owner, &wider).unwrap_err();
        assert!(refusal.starts_with("Forbidden") && refusal.contains(named), "{refusal}");
        owner.deploy();
        push(&mut owner, &wider.replace("MODE: first", "MODE: second")).unwrap();
        assert_eq!(owner.value("web", "MODE"), "second");
    }
}

#[test]
fn a_push_mounts_no_volume_of_another_stack() {
    let foreign = SITE.replace("'data:/data'", "'data:/data', 'bank:/bank:ro'");
    let foreign = foreign.replace("{data: {}}", "{data: {}, bank: {external: true, name: bank_data}}");
    let refusal = push(&mut site(), &foreign).unwrap_err();
    assert!(refusal.starts_with("Forbidden") && refusal.contains("the mount bank_data"), "{refusal}");
}

#[test]
fn a_push_leaves_no_variable_with_a_secrets_name_empty() {
    let refusal = push(&mut site(), &SITE.replace("MODE: first", "MODE: '${SESSION_SECRET}'")).unwrap_err();
    assert!(refusal.contains("not set: SESSION_SECRET"), "{refusal}");
}
