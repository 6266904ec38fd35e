//! Tests of whole conversions, from a catalogue in memory to a project that the Compose loader reads.

use std::cell::Cell;
use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use skep_compose::{MemoryFiles, Node};
use skep_model::Timestamp;

use crate::{Catalogue, Generator, TemplateAnswers, TemplateProject, loading};

const WEB: &str = "services:\n  web:\n    image: web\n    env_file: .env\n";
const SITE: &str = "[[config.domains]]\nserviceName = 'web'\nport = 3000\nhost = '${domain}'\n";

fn with_template(files: MemoryFiles, name: &str, compose: &str, config: &str) -> MemoryFiles {
    let files = files.with_file(&format!("/c/blueprints/{name}/docker-compose.yml"), compose);
    files.with_file(&format!("/c/blueprints/{name}/template.toml"), config)
}

fn answered(compose: &str, config: &str, answers: &TemplateAnswers) -> Result<TemplateProject, String> {
    let catalogue = Catalogue::read(&with_template(MemoryFiles::new(), "app", compose, config), "/c", "c").unwrap();
    let state = Cell::new(1_u64);
    let random = || {
        state.set(state.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        state.get().to_be_bytes()[0]
    };
    catalogue.project("app", answers, &Generator { now: Timestamp::from_secs(1_000), random: &random }).unwrap()
}

fn project(compose: &str, config: &str) -> TemplateProject {
    let domain = if config.contains("domain") { "shop.test" } else { "" };
    answered(compose, config, &TemplateAnswers { domain: domain.to_owned(), ..TemplateAnswers::default() }).unwrap()
}

fn refusal(compose: &str, config: &str) -> String {
    answered(compose, config, &TemplateAnswers::default()).map(drop).unwrap_err()
}

/// Returns a service as a deploy would see it.
fn service(project: &TemplateProject, name: &str) -> Node {
    loading::load(&project.files, "/p").unwrap().project.root.find(&["services", name]).unwrap().clone()
}

fn texts(service: &Node, key: &str) -> BTreeMap<String, String> {
    service.map(key).map(|(name, value)| (name.to_owned(), value.as_str().unwrap().to_owned())).collect()
}

fn environment(config: &str) -> BTreeMap<String, String> {
    texts(&service(&project(WEB, config), "web"), "environment")
}

#[test]
fn helpers_have_dokploys_lengths_and_a_variable_has_one_value() {
    let env = environment(
        "[variables]\nurl = 'db://${secret}'\nsecret = '${password:20}'\n[config.env]\nA = '${secret}'\nURL = '${url}'\n\
         B = '${password}'\nC = '${base64:6}'\nD = '${hash:5}'\nE = '${uuid}'\nF = '${jwt:4}'\nG = '${randomPort}'\n\
         H = '${timestamps:2030-01-01T00:00:00Z}'\nI = '${timestamp}'\nJ = '${email}'\nK = '${username}'\nCOPY = '${B}'",
    );
    assert_eq!(["A", "B", "C", "D", "E", "F", "G", "K"].map(|name| env[name].len()), [20, 16, 8, 5, 36, 8, 5, 8]);
    assert_eq!([&env["URL"], &env["COPY"]], [&format!("db://{}", env["A"]), &env["B"]]);
    assert_eq!([&env["H"], &env["I"], &env["J"]], ["1893456000", "1000000", "admin@example.com"]);
}

#[test]
fn a_token_has_its_claims_and_is_signed_with_the_named_variable() {
    let env = environment(
        "[variables]\nkey = '${password}'\nclaims = '{\"role\": \"anon\", \"exp\": ${timestamps}}'\n\
         [config.env]\nKEY = '${key}'\nTOKEN = '${jwt:key:claims}'",
    );
    let (signed, signature) = env["TOKEN"].rsplit_once('.').unwrap();
    let signer = Hmac::<sha2::Sha256>::new_from_slice(env["KEY"].as_bytes()).unwrap().chain_update(signed);
    signer.verify_slice(&BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
    let claims = BASE64_URL_SAFE_NO_PAD.decode(signed.split_once('.').unwrap().1).unwrap();
    let claims: serde_json::Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(claims, serde_json::json!({"role": "anon", "exp": 1000, "iss": "skep", "iat": 1000}));
}

#[test]
fn a_value_reaches_the_service_as_it_is_and_nothing_comes_from_the_shell() {
    let env = environment(
        r##"[config]
        env = ["# Mail", "", "HASH=$2y$10$HOME", "QUOTED=\"a # b\"", "PORT=25 # usual", "MIXED=it's \"$HOME\" \\n",
               "LINES=a\nEVIL=b", "SHELL_HOME=${HOME:-}", "DEFAULT=${LEVEL:-info}", "COMPOSE_FILE=/other", {ON = true},
               {WHOLE = "a # it's"}]"##,
    );
    let wanted = [
        ("HASH", "$2y$10$HOME"),
        ("QUOTED", "a # b"),
        ("PORT", "25"),
        ("MIXED", r#"it's "$HOME" \n"#),
        ("LINES", "a\nEVIL=b"),
        ("SHELL_HOME", ""),
        ("DEFAULT", "info"),
        ("ON", "true"),
        ("WHOLE", "a # it's"),
    ];
    assert_eq!(env, BTreeMap::from(wanted.map(|(name, value)| (name.to_owned(), value.to_owned()))));
    assert!(refusal(WEB, r#"config.env.A = "\u001b[2J""#).contains("control character"));
    assert!(project("services: {web: {image: 'web:${TAG:-1}'}}", "").shell_variables.contains(&"TAG".to_owned()));
}

#[test]
fn the_compose_file_keeps_its_comments_and_gets_labels_and_its_own_files() {
    let compose = "version: '3'\nname: other\nservices:\n  # The site.\n  web:\n    image: web # pinned\n    ports:\n    \
                   - 3000\n    networks: [dokploy-network]\n    volumes:\n      - ../files/a.conf:/a.conf:ro\n\n  \
                   db:\n    image: db\nnetworks:\n  dokploy-network:\n    external: true\n";
    let project = project(compose, &format!("{SITE}[[config.mounts]]\nfilePath = '/a.conf'\ncontent = '${{PATH}}'"));
    let wanted = "services:\n  # The site.\n  web:\n    image: web # pinned\n    networks:\n      - default\n    \
                  volumes:\n      - ./files/a.conf:/a.conf:ro\n    labels:\n      skep.http: https://shop.test\n      \
                  skep.http.port: \"3000\"\n\n  db:\n    image: db\n";
    assert_eq!(project.files["compose.yaml"].split_once('\n').unwrap().1, wanted);
    assert_eq!(project.files["files/a.conf"], "${PATH}");
    assert_eq!(project.template.host_access, [""; 0]);
}

#[test]
fn a_service_that_copies_another_does_not_get_its_domain() {
    let project =
        project("services:\n  web: &web\n    image: web\n    command: echo $$A\n  worker:\n    <<: *web\n", SITE);
    assert_eq!(texts(&service(&project, "web"), "labels")["skep.http"], "https://shop.test");
    assert!(service(&project, "worker").get("labels").is_none());
    assert_eq!(service(&project, "worker").list("command")[1].as_str(), Some("$A"));
}

#[test]
fn every_site_is_below_the_users_domain_and_uses_https() {
    let route = |service: &str, port: u16, host: &str, rest: &str| {
        format!("[[config.domains]]\nserviceName = '{service}'\nport = {port}\nhost = '{host}'\n{rest}\n")
    };
    let config = [
        "[variables]\napi_domain = '${domain}'\nmain_domain = '${domain}'\n".to_owned(),
        "[config.env]\nURL = 'http://${main_domain}/a http://${main_domain}:81'\nHOST = '${api_domain}'\n".to_owned(),
        route("web", 80, "${api_domain}", "path = '/'"),
        route("web", 80, "${main_domain}", "path = '/app'"),
        route("web", 81, "${main_domain}", "path = '/ws'\nstripPath = true"),
        route("mail", 25, "bank.example.com", ""),
    ];
    let compose = format!("{WEB}    labels: [a=b]\n  mail:\n    image: mail\n    command: http://${{HOST}}/\n");
    let project = project(&compose, &config.concat());
    let urls = ["https://api.shop.test", "https://shop.test/app", "https://shop.test/ws", "https://mail.shop.test"];
    assert_eq!(project.urls, urls);
    let web = service(&project, "web");
    let labels = texts(&web, "labels");
    assert_eq!([&labels["skep.http"], &labels["skep.http.port"], &labels["a"]], [&urls[..2].join(","), "80", "b"]);
    assert_eq!(labels["traefik.http.services.shop-test-ws.loadbalancer.server.port"], "81");
    assert_eq!(labels["traefik.http.middlewares.shop-test-ws-strip.stripprefix.prefixes"], "/ws");
    assert_eq!(texts(&web, "environment")["URL"], "https://shop.test/a http://shop.test:81");
    assert_eq!(service(&project, "mail").list("command")[0].as_str(), Some("https://api.shop.test/"));
    assert!(refusal(WEB, &route("web", 80, "", "path = '/a,bank.example.com'")).contains("invalid path"));
    assert!(refusal(WEB, &route("other", 80, "", "")).contains("the Compose file lacks"));
}

#[test]
fn a_project_has_no_files_until_its_questions_are_answered() {
    let compose =
        "services: {web: {image: web, environment: ['T=${TOKEN:?from the provider}', 'S=${SET:?}', 'N=$${NO:?}']}}";
    let config = format!("[config.env]\nTOKEN = ''\nSET = '1'\n{SITE}");
    let mut answers = TemplateAnswers::default();
    let open = answered(compose, &config, &answers).unwrap();
    assert!(open.lacks_domain && open.files.is_empty());
    assert_eq!(open.lacks_values, BTreeMap::from([("TOKEN".to_owned(), "from the provider".to_owned())]));
    answers.values.insert("TOKEN".to_owned(), "a$b'${password}".to_owned());
    answers.domain = "https://Shop.test/".to_owned();
    let done = answered(compose, &config, &answers).unwrap();
    assert_eq!(texts(&service(&done, "web"), "environment")["T"], "a$b'${password}");
    assert_eq!(done.urls, ["https://shop.test"]);
    answers.domain = "a.test,b.test".to_owned();
    assert!(answered(compose, &config, &answers).is_err());
}

#[test]
fn a_name_that_the_template_does_not_define_is_a_question() {
    let compose = "services: {web: {image: web, env_file: .env}}";
    let config = "config.env = ['URL=https://${token}@api.test', 'OPTIONAL=${OPTIONAL}']";
    let mut answers = TemplateAnswers::default();
    let open = answered(compose, config, &answers).unwrap();
    assert!(open.files.is_empty() && open.lacks_values.keys().eq(["token"]));
    answers.values.insert("token".to_owned(), "a${password}".to_owned());
    let env = texts(&service(&answered(compose, config, &answers).unwrap(), "web"), "environment");
    assert_eq!([&env["URL"], &env["OPTIONAL"]], ["https://a${password}@api.test", ""]);
}

#[test]
fn a_file_with_a_secret_is_private_and_no_other_text_has_one() {
    let compose = "services: {web: {image: web, volumes: ['/srv/${KEY}:/data']}}";
    let project = project(
        compose,
        "variables.key = '${password}'\n[config]\nenv = ['KEY=${key}']\n\
         mounts = [{filePath = 'a/db.conf', content = 'key ${key}'}, {filePath = 'b.conf', content = 'b'}, {}]",
    );
    assert_eq!(project.private_files, [".env", "files/a/db.conf"]);
    let secret = project.files["files/a/db.conf"].strip_prefix("key ").unwrap();
    assert_eq!(Vec::from_iter(project.files.iter().filter(|(_, text)| text.contains(secret))).len(), 2);
    assert_eq!(project.template.host_access, ["web reads and writes the host's /srv/***"]);
}

#[test]
fn a_template_writes_and_reads_nothing_outside_its_folder() {
    for path in ["../a", "a/../../b", r"..\a", "C:/a", ".git/config", "a/.GitIgnore", "${password}"] {
        let reason = refusal(WEB, &format!("config.mounts = [{{filePath = '{path}', content = 'a'}}]"));
        assert!(reason.contains("whose path is not allowed"), "{path}: {reason}");
    }
    for rest in [
        "volumes: ['../other:/a']}}",
        "volumes: ['../project/a:/a']}}",
        "volumes: ['../files/../../a:/a']}}",
        "env_file: [{path: /etc/a, required: false}]}}",
        "volumes: ['${PWD}/../../.ssh:/a']}}",
        "develop: {watch: [{path: .., action: rebuild}]}}}",
        "build: ..}}",
        "build: {context: ., dockerfile: /etc/a}}}",
        "secrets: [a]}}\nsecrets: {a: {file: ~/.ssh/key}}",
        "configs: [a]}}\nconfigs: {a: {file: /etc/a}}",
    ] {
        let reason = refusal(&format!("services: {{web: {{image: web, {rest}"), "");
        assert!(reason.contains("outside its folder"), "{rest}: {reason}");
    }
}

#[test]
fn what_a_template_asks_of_the_host_is_listed() {
    let compose = "services:\n  a:\n    image: a\n    privileged: true\n    cap_add: [NET_ADMIN]\n    devices: [/dev/kvm]\n    \
                   network_mode: host\n    volumes: ['/var/run/docker.sock:/s:ro', '/etc:/e:ro', './own:/o', 'data:/d']\n  \
                   b:\n    image: b\n    ports: ['53:53/udp', 5432]\n    labels: {skep.domains.take-from: shop}\n\
                   volumes:\n  data: {name: shop_db}\n";
    let wanted = [
        "a uses the daemon's socket, which gives it the whole swarm",
        "a reads the host's /etc",
        "a is privileged, which gives it the whole host",
        "a has the capability NET_ADMIN",
        "a uses the device /dev/kvm",
        "a shares the host's network",
        "b publishes 53/udp, a random port for 5432",
        "b has its own labels for skep or its proxy",
        "the volume shop_db is not the stack's own, so other stacks may have it too",
    ];
    assert_eq!(project(compose, "").template.host_access, wanted);
}

#[test]
fn variables_that_grow_or_go_in_circles_end() {
    let doubling = String::from_iter((0..30).map(|level| format!("v{level} = '${{v{0}}}${{v{0}}}'\n", level + 1)));
    assert!(refusal(WEB, &format!("config.env.A = '${{v0}}'\n[variables]\n{doubling}v30 = 'x'")).contains("4 MiB"));
    assert!(refusal(WEB, "config.env.A = '${password:99999999}'").contains("1024 at most"));
    assert_eq!(environment("config.env.A = 'a${b}'\nvariables.b = 'b${A}'")["A"], "ab");
}

#[test]
fn the_mistakes_of_published_templates_are_mended() {
    let config = "[config]\nmounts = []\n[[config.mounts]]\nfilePath = 'a'\ncontent = \"\"\"\\$a \\\\ \\(b\\)\"\"\"\n";
    assert_eq!(project(WEB, config).files["files/a"], r"\$a \ \(b\)");
}

#[test]
fn a_search_finds_plain_descriptions_and_names_the_bad_templates() {
    let meta = r#"{"name": "Good\u001b[2J", "description": "Web\nstatistics", "tags": ["charts"]}"#;
    let mut files = MemoryFiles::new().with_file("/c/blueprints/good/meta.json", meta);
    for (name, config) in
        [("good", SITE), ("toml", "a ="), ("-flag", ""), ("link", ""), ("large", &" ".repeat(1 << 21))]
    {
        files = with_template(files, name, WEB, config);
    }
    let files = files.with_link("/c/blueprints/link/template.toml", "../good/template.toml");
    let catalogue = Catalogue::read(&files.with_link("/c/blueprints/folder", "good"), "/c", "c").unwrap();
    let all = catalogue.list("");
    assert_eq!(Vec::from_iter(all.skipped.keys()), ["-flag", "folder", "large", "link", "toml"]);
    assert!(all.skipped["toml"].starts_with("template.toml:1: invalid TOML"));
    let found = catalogue.list("CHARTS stat");
    let described = Vec::from_iter(found.templates.iter().map(|row| [row.title.as_str(), row.description.as_str()]));
    assert_eq!((described, found.skipped.len()), (vec![["Good", "Web statistics"]], 0));
    assert!(catalogue.list("charts mail").templates.is_empty());
}

#[test]
fn a_template_loads_no_file_of_another_project_and_no_second_file_of_its_own() {
    let config = "config.mounts = [{filePath = 'a.yml', content = 'services: {db: {image: db}}'}]";
    let reason = refusal(&format!("{WEB}include: [{{path: files/a.yml, project_directory: ../shop}}]"), config);
    assert!(reason.contains("it reads .env, which is outside its folder"), "{reason}");
    let reason = refusal(&format!("{WEB}include: [files/a.yml]"), config);
    assert!(reason.contains("it loads files/a.yml"), "{reason}");
}

#[test]
fn the_shell_decides_no_path_and_no_request_to_the_host() {
    for entry in [
        "volumes: ['./${USER:+../../.ssh}:/a']",
        "env_file: '${OLDPWD:-.}/.env'",
        "build: './${ANY+..}'",
        "pid: '${UNSET:-${USER:+host}}'",
    ] {
        // The shell wins over `.env`, so a value there does not help.
        let reason = refusal(&format!("services: {{web: {{image: web, {entry}}}}}"), "config.env.USER = ''");
        assert!(reason.contains("would decide its key"), "{entry}: {reason}");
    }
    let compose = "services: {web: {image: web, environment: ['A=${USER:+$CLOUD_KEY} $$ESCAPED', BARE]}}";
    let named = project(compose, "").shell_variables;
    assert_eq!(["CLOUD_KEY", "BARE", "ESCAPED"].map(|name| named.contains(&name.to_owned())), [true, true, false]);
}

#[test]
fn a_mount_below_pwd_is_no_folder_of_the_host() {
    assert_eq!(project(&format!("{WEB}    volumes: ['${{PWD}}/data:/a']"), "").template.host_access, [""; 0]);
}

#[test]
fn a_template_that_loads_only_with_its_answers_is_not_called_harmless_and_the_answers_are_masked() {
    let compose = format!("{WEB}    privileged: true\n    volumes: ['${{FOLDER:?}}:/a']");
    let open = project(&compose, "").template.host_access;
    assert!(open.concat().contains("only when its questions are answered"), "{open:?}");
    let values = BTreeMap::from([("FOLDER".to_owned(), "/srv/honey".to_owned())]);
    let done = answered(&compose, "", &TemplateAnswers { values, ..TemplateAnswers::default() }).unwrap();
    let wanted = ["web reads and writes the host's ***", "web is privileged, which gives it the whole host"];
    assert_eq!(done.template.host_access, wanted);
}

#[test]
fn the_less_common_requests_to_the_host_are_listed() {
    for (entry, wanted) in [
        ("network_mode: shop_default", "joins the network shop_default"),
        ("pid: 'container:db'", "shares the processes of the container db"),
        ("build: .", "other stacks may get as web"),
        ("build: {tags: [postgres]}", "other stacks may get as postgres"),
        ("build: {network: host}", "builds on the host's network"),
        ("sysctls: [net.ipv4.ip_forward=1]", "kernel parameter net.ipv4.ip_forward"),
        ("logging: {driver: syslog}", "sends its logs elsewhere"),
        ("cgroup_parent: a", "control group"),
        ("oom_score_adj: -500", "out of memory"),
        ("oom_kill_disable: true", "out of memory"),
        ("volumes: ['/var/run/:/a:ro']", "the daemon's socket"),
        ("volumes: ['data:/a']\nvolumes: {data: {driver: sshfs}}", "uses the driver sshfs"),
    ] {
        let lines = project(&format!("{WEB}    {entry}"), "").template.host_access;
        assert!(lines.concat().contains(wanted), "{entry}: {lines:?}");
    }
}

#[test]
fn long_lists_and_invalid_templates_count_against_the_limits() {
    let mounts = String::from_iter((0..500).map(|number| format!("'/srv/{number}:/{number}',")));
    assert!(refusal(&format!("{WEB}    volumes: [{mounts}]"), "").contains("over 8 KiB"));
    let invalid = "x".repeat(1 << 20);
    let paths = (0..33).map(|number| format!("/c/blueprints/{number}/meta.json"));
    let files = paths.fold(MemoryFiles::new(), |files, path| files.with_file(&path, &invalid));
    assert!(Catalogue::read(&files, "/c", "c").map(drop).unwrap_err().contains("32 MiB"));
}

#[test]
fn an_invalid_name_does_not_displace_a_template() {
    let files = with_template(with_template(MemoryFiles::new(), "app", WEB, ""), "app ", WEB, "");
    let list = Catalogue::read(&files, "/c", "c").unwrap().list("");
    assert_eq!(list.templates[0].name, "app");
    assert_eq!(Vec::from_iter(list.skipped.keys()), ["\"app \""]);
}
