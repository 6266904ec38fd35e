//! Tests that a published port defeats no protection by accident (ADR 0065).

use skep_access::{Consent, Intent, RegistryAuthFrom};
use skep_model::services::service::ServiceSpec;

use crate::owner::{Flags, Owner};
use crate::swarm::STACK;

const LOGIN: &str = "skep.http.middlewares: login, traefik.http.middlewares.login.basicauth.users: 'ada:{SHA}x'";

fn file(settings: &str) -> String {
    format!("services: {{app: {{image: 'app:1', {settings}}}}}")
}

fn deploy(owner: &mut Owner, settings: &str) -> Result<String, String> {
    owner.save("compose.yaml", &file(settings));
    Ok(owner.try_deploy(Flags::default())?.remarks.concat())
}

fn ports(owner: &Owner) -> String {
    let spec = &owner.swarm.view().find_service(&format!("{STACK}_app")).expect("the stack is deployed").spec;
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    Vec::from_iter(ports.map(|port| format!("{}:{}", port.host_text(), port.published_port))).join(" ")
}

fn alerts(owner: &Owner) -> String {
    skep_monitor::open_ports::problems(owner.swarm.view()).into_values().collect()
}

/// Changes the service as `docker service update` does.
fn edit(owner: &mut Owner, change: impl FnOnce(&mut ServiceSpec)) {
    let service = owner.swarm.view().find_service(&format!("{STACK}_app")).expect("the stack is deployed").clone();
    let mut spec = Box::new(service.spec.clone());
    change(&mut spec);
    let (reference, version, credentials) = (service.id.to_string(), service.meta.version, RegistryAuthFrom::Spec);
    let update = Intent::UpdateService { reference, version, spec, credentials, pin_image: false };
    owner.write(&update).expect("an admin may update the service");
}

#[test]
fn only_a_port_without_an_address_that_leads_to_data_or_past_a_password_is_private() {
    let site = |labels: &str| {
        format!("ports: ['2222:22', '8080:3000'], deploy: {{labels: {{skep.http: git.test, {labels}}}}}")
    };
    for (settings, expected) in [
        ("ports: ['15432:5432', '9187:9187']".to_owned(), "*:9187 127.0.0.1:15432"),
        ("ports: ['0.0.0.0:5432:5432']".to_owned(), "*:5432"),
        ("ports: ['27017:27017/udp']".to_owned(), "*:27017"),
        (site("skep.http.port: 3000"), "*:2222 *:8080"),
        (site(&format!("skep.http.port: 3000, {LOGIN}")), "*:2222 127.0.0.1:8080"),
    ] {
        let mut owner = Owner::with(&[]);
        let remarks = deploy(&mut owner, &settings).unwrap();
        assert_eq!((ports(&owner).as_str(), alerts(&owner).as_str()), (expected, ""), "{settings}");
        assert_eq!(remarks.contains("so it is private"), expected.contains("127"), "{remarks}");
        assert!(!deploy(&mut owner, &settings).unwrap().contains("private"), "the plan says it once");
    }
}

#[test]
fn a_database_keeps_its_port_private_under_another_number() {
    let mut owner = Owner::with(&[(
        "compose.yaml",
        "services: {app: {image: 'redis:8', command: --port 7000, ports: ['7000:7000', '8001:8001']}}",
    )]);
    owner.deploy();
    assert_eq!(ports(&owner), "127.0.0.1:7000 *:8001");
}

#[test]
fn a_port_becomes_private_when_its_route_gets_a_password() {
    let site = |labels: &str| format!("ports: ['8080:80'], deploy: {{labels: {{skep.http: tool.test, {labels}}}}}");
    let ways: [&dyn Fn(&mut Owner); 2] = [&|owner| drop(deploy(owner, &site(LOGIN)).unwrap()), &|owner| {
        let labels = LOGIN.split(", ").filter_map(|label| label.split_once(": "));
        edit(owner, |spec| spec.labels.extend(labels.map(|(key, value)| (key.into(), value.replace('\'', "")))));
    }];
    for add_password in ways {
        let mut owner = Owner::with(&[]);
        deploy(&mut owner, &site("")).unwrap();
        add_password(&mut owner);
        assert_eq!(ports(&owner), "127.0.0.1:8080");
    }
}

#[test]
fn a_deploy_keeps_a_password_that_was_set_by_hand_and_its_port_stays_private() {
    const USERS: &str = "traefik.http.middlewares.login.basicauth.users";
    let site = "ports: ['8080:80'], deploy: {labels: {skep.http: tool.test}}";
    let mut owner = Owner::with(&[]);
    deploy(&mut owner, site).unwrap();
    let labels = [("skep.http.middlewares", "login"), (USERS, "ada:{SHA}x")];
    edit(&mut owner, |spec| spec.labels.extend(labels.map(|(key, value)| (key.into(), value.into()))));
    deploy(&mut owner, &format!("{site}, environment: [A=1]")).unwrap();
    let service = owner.swarm.view().find_service(&format!("{STACK}_app")).unwrap();
    assert!(service.spec.labels.contains_key(USERS));
    assert_eq!(ports(&owner), "127.0.0.1:8080");
}

#[test]
fn a_port_stays_private_while_its_route_names_a_middleware_that_is_gone() {
    let site = |labels: &str| format!("ports: ['8080:80'], deploy: {{labels: {{skep.http: tool.test, {labels}}}}}");
    let mut owner = Owner::with(&[]);
    deploy(&mut owner, &site(LOGIN)).unwrap();
    owner.save("compose.yaml", &file(&site("skep.http.middlewares: login")));
    let _ = owner.try_deploy(Flags::default());
    let revisions = owner.swarm.view().revisions(STACK);
    let wanted = revisions.iter().find(|revision| revision.number == 2).unwrap();
    let mut endpoints = wanted.content.services.values().flat_map(|entry| &entry.spec.endpoint);
    assert!(endpoints.next().unwrap().ports[0].is_on_loopback());
    deploy(&mut owner, &site("")).unwrap();
    assert_eq!(ports(&owner), "*:8080");
}

#[test]
fn a_port_that_is_open_already_raises_an_alert_until_the_file_names_an_address() {
    for (address, expected) in [("0.0.0.0", "*:5432"), ("127.0.0.1", "127.0.0.1:5432")] {
        let mut owner = Owner::with(&[]);
        deploy(&mut owner, "ports: ['5432:80'], environment: [MODE=$MODE]").unwrap();
        edit(&mut owner, |spec| spec.endpoint.as_mut().unwrap().ports[0].target_port = 5432);
        assert!(alerts(&owner).contains("Port 5432 of shop_app leads to PostgreSQL"), "{}", alerts(&owner));
        let refusal = deploy(&mut owner, "ports: ['5432:5432']").unwrap_err();
        assert!(refusal.contains("`127.0.0.1:5432:5432` makes it private"), "{refusal}");
        owner.set("MODE", "a variable can still be changed");

        deploy(&mut owner, &format!("ports: ['{address}:5432:5432']")).unwrap();
        assert_eq!((ports(&owner).as_str(), alerts(&owner).as_str()), (expected, ""));
        deploy(&mut owner, "ports: ['5432:5432'], environment: [RELEASE=2]").unwrap();
        assert_eq!(ports(&owner), "127.0.0.1:5432");
        owner.roll_back(Some(3), Consent::default()).unwrap();
        assert_eq!(ports(&owner), "127.0.0.1:5432", "a rollback opens no port that its file had not opened");
    }
}
