//! Generates random Compose projects from a seed, for the comparison with the real Docker Compose and for other tests
//! of the loader.
//!
//! A project's keys use every syntax, and are spread over a main file, its override, an included project and an
//! extended file. A few projects contain an error on purpose.

use std::collections::BTreeMap;

use crate::case::Case;

/// Keys of a service with the values to choose from, which `|` separates.
const KEYS: &str = r#"
annotations: [a=1, b] | {a: 2, c: ~}
attach: false | "${NO}"
blkio_config: {weight: 10, device_read_bps: [{path: /dev/a, rate: 1m}]} | {weight_device: [{path: /dev/b, weight: 5}]}
build: . | ./app | {context: ../x, args: [SET, UNSET, A=1]} | {args: {A: 2, EMPTY: ~}, target: t} | https://h/r.git#b
build: {labels: [a=b], tags: [t, u], secrets: [s1], shm_size: 2m} | {additional_contexts: {c: ./c}, tags: [u], pull: y}
build: {ssh: {default: ~}, cache_from: [c], extra_hosts: ["h:1.1.1.1"], ulimits: {nofile: 5}, no_cache: true}
cap_add: [NET_ADMIN] | [SYS_TIME, NET_ADMIN] | []
cap_drop: [ALL] | [MKNOD]
command: a b | [a, "$SET"] | "" | ~ | sh -c 'a && b' | a && b | []
configs: [c1] | [{source: c1, target: /c1, mode: 0440}] | [c2, {source: c1, target: /etc/c, uid: "1", mode: "600"}]
cpu_shares: 512 | "${NUMBER}"
cpus: 0.1 | "1.5" | 2 | ${NUMBER}
deploy: {replicas: 2} | {mode: global, labels: [a=1]} | {labels: {a: 2, b: ~}, replicas: "${NUMBER}"} | {} | ~
deploy: {update_config: {parallelism: 0, delay: 90s, order: start-first}} | {placement: {constraints: [a==b]}}
deploy: {restart_policy: {condition: any, delay: 0s, max_attempts: 3}} | {rollback_config: {max_failure_ratio: 0.3}}
deploy: {resources: {reservations: {memory: 1.5g, devices: [{capabilities: [gpu], count: all}]}}}
develop: {watch: [{path: ./src, action: sync, target: /src, ignore: [a]}]} | {watch: [{path: x, action: rebuild}]}
devices: [/dev/a] | ["/dev/b:/dev/a:r"] | [{source: /dev/c, target: /dev/d}]
dns: 1.1.1.1 | [8.8.8.8, 1.1.1.1] | ${UNSET}
dns_search: a.test | [b.test, a.test]
entrypoint: "" | /init --x="a b" | [/init] | ~
env_file: e.env | [e.env, f.env] | [{path: none.env, required: false}, f.env] | [{path: f.env, format: raw}]
environment: [A=1, SET, UNSET] | {A: @, B: @, SET: ~} | [B=$SET, "C=a=b", E] | {C: @, E: @, D: @} | {} | {A: !reset ~}
expose: [80] | ["80", 90/udp]
extra_hosts: ["h:1.1.1.1"] | {h: "::1", g: [1.1.1.1, 2.2.2.2]} | ["g=[::2]", "i:host-gateway"]
gpus: [{driver: d, count: 1}] | [{device_ids: ["0"]}]
healthcheck: {test: a && b, interval: 1m30s} | {test: [CMD, a], retries: "3"} | {disable: true} | {timeout: 1.5s}
hostname: h | "${SET}" | ~
init: true | "${UNSET:-off}" | no
labels: [a=1, b] | {a: @, c: @} | ["d=${SET}", a=3]
label_file: f.env | [e.env]
logging: {driver: a, options: {x: 1}} | {driver: b} | {options: {x: "2", y: ~}} | {driver: a, options: {z: z}}
memswap_limit: -1 | 1g | 1024
networks: [n1] | [default, n2] | {n1: {aliases: [a, b]}} | {n1: {aliases: [b, c], priority: 2}, n3: ~} | []
ports: [80] | ["80:80", "81:80/udp"] | ["127.0.0.1::82", "[::1]:81:81"] | ["98-101:98-101"] | ["100-102:100", "80"]
ports: [{target: 80, published: "80"}] | [{target: "${NUMBER}", mode: host, name: n}] | ["${NUMBER}:80", 0.0.0.0:80:80]
post_start: [{command: a b, environment: [A=1]}] | [{command: [c], user: u, privileged: true}]
pre_start: [{command: a b}] | [{image: y, command: [c], per_replica: true, environment: {A: @}}]
privileged: true | "false" | yes
pull_policy: always | if_not_present | every_12h
restart: no | always | on-failure:3
secrets: [s1] | [s2, {source: s1, target: /run/secrets/s1, mode: 0400}] | [{source: s3, target: other}]
shm_size: 64m | 1000 | "1.5GiB"
stop_grace_period: 0s | 1h5m | 500ms | 2d
sysctls: [a.b=1] | {a.b: 2, c.d: x}
tmpfs: /tmp | [/run, "/tmp2:size=1m"]
ulimits: {nofile: 10} | {nofile: {soft: 1, hard: "2"}, nproc: -1}
user: "1000:1000" | "${SET}" | ""
volumes: ["v1:/data"] | ["./data:/data:ro", /anon] | ["~/h:/h:z,rshared", "v2:/v2/:nocopy"] | ["${UNSET:-../up}:/up"]
volumes: [{type: bind, source: rel, target: /data}] | [{type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 0755}}]
volumes: [{type: volume, source: v3, target: /anon, volume: {subpath: s}}] | ["/etc/a:/etc/a:rw", ".:/src"]
x-note: {a: 1} | {b: $SET}
"#;

/// Keys that name a service, for which `%` stands.
const REFERENCES: &str = r#"
depends_on: [%] | {%: {condition: service_healthy}} | {%: {condition: service_started, restart: true, required: false}}
links: [%] | ["%:alias"]
ipc: service:% | host
volumes_from: ["%:ro"] | ["container:%"]
"#;

const FAULTS: &str = r#"
ports: ["80:80:80"] | [70000] | ["80/x"] | "80" | [{published: 80}]
volumes: ["none:/a"] | ["./a::/b"] | [{target: /a}]
networks: [none] | n1
environment: A=1 | [1] | {A: [1]}
user: 1000 | "${UNSET:?}" | "${SET" | [u]
healthcheck: {test: [a]} | {interval: 10}
depends_on: [none] | {s0: {}}
command: a "b | [1]
mem_limit: lots
read_only: perhaps
env_file: none.env
imagge: x
"#;

/// Scalars for which `@` stands.
const SCALARS: &str =
    r#"1 | 017 | 0x1F | 1.10 | 1e3 | 1_000 | yes | True | ~ | "" | 22:22 | 2001-12-14 | "a: b" | 'it''s' | é"#;
const TEMPLATES: &str = "$SET | ${SET} | $UNSET | ${EMPTY:-d} | ${EMPTY-d} | ${SET:+p} | ${UNSET+p} | $$ | $ | - | \
    ${UNSET:-${SET}} | ${SET:-${UNSET:?}} | ${UNSET:-{a}} | $INNER | ${COMPOSE_PROJECT_NAME} | x | } | $1";

const RESOURCES: &str = r#"
networks: {n1: ~, n2: {external: true}, n3: {driver: overlay, labels: [a=b], ipam: {config: [{subnet: 10.0.0.0/24}]}}}
volumes: {v1: ~, v2: {name: "${SET}"}, v3: {driver: local, driver_opts: {o: bind, device: ./d}}}
secrets: {s1: {file: ./s}, s2: {environment: SET}, s3: {external: true}}
configs: {c1: {content: "a $SET"}, c2: {file: c}}
"#;

const ENV_LINES: &str =
    r#"A=1 | export B=2 | C: 3 | E="a\nb $SET" | A='$SET\n' | B=a #b | C=a#b | SET | UNSET | E=$A-${B:-d} | # c"#;

/// SplitMix64.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    fn one_in(&mut self, bound: usize) -> bool {
        self.below(bound) == 0
    }

    pub(crate) fn choose<'a>(&mut self, choices: &'a str, separator: &str) -> &'a str {
        let choices: Vec<&str> = choices.trim().split(separator).collect();
        choices[self.below(choices.len())]
    }

    fn scalar(&mut self) -> String {
        if self.one_in(2) {
            return self.choose(SCALARS, " | ").to_owned();
        }
        let parts: Vec<&str> = (0..3).map(|_| self.choose(TEMPLATES, " | ")).collect();
        format!("'{}'", parts.join("."))
    }

    fn entry(&mut self, table: &'static str) -> (&'static str, String) {
        let (key, values) = self.choose(table, "\n").split_once(": ").unwrap_or_default();
        let mut value = self.choose(values, " | ").to_owned();
        while value.contains('@') {
            value = value.replacen('@', &self.scalar(), 1);
        }
        (key, value)
    }

    /// Returns a service. Its keys are mostly from `common`, so that files which are merged meet in them.
    fn service(&mut self, name: &str, common: &[&'static str], fixed: &[(&'static str, &str)]) -> String {
        let mut entries = BTreeMap::new();
        for _ in 0..40 {
            let (key, value) = self.entry(KEYS);
            // Compose refuses null for a key that no earlier file has.
            let is_bare_null = value == "~" && key == "hostname";
            if (common.contains(&key) || self.one_in(12)) && !is_bare_null {
                let tag = match self.below(20) {
                    0 => "!reset ",
                    1 if value.starts_with(['[', '{']) && !value.contains('!') => "!override ",
                    _ => "",
                };
                entries.insert(key, format!("{tag}{value}"));
            }
        }
        if self.one_in(60) {
            entries.extend([self.entry(FAULTS)]);
        }
        entries.extend(fixed.iter().map(|(key, value)| (*key, (*value).to_owned())));
        let lines: Vec<String> = entries.iter().map(|(key, value)| format!("    {key}: {value}\n")).collect();
        format!("  {name}:\n{}", lines.concat())
    }

    fn env_file(&mut self) -> String {
        (0..5).flat_map(|_| [self.choose(ENV_LINES, " | "), "\n"]).collect()
    }
}

pub(crate) fn project(seed: u64) -> Case {
    let mut random = Random(seed);
    let words =
        random.choose("-p named | --profile extra | COMPOSE_PROFILES=extra,other | SET=shell | NUMBER=7", " | ");
    let mut case = Case::new(&format!("seed {seed}"), words);
    let common: Vec<&str> = (0..12).map(|_| random.entry(KEYS).0).collect();
    let image = ("image", "x");

    let mut main = "include: [inner/compose.yaml]\nservices:\n".to_owned();
    main += &random.service("s0", &common, &[image]);
    main += &random.service("s1", &common, &[("extends", "{file: base/base.yaml, service: b}")]);
    let (key, value) = random.entry(REFERENCES);
    main += &random.service("s2", &common, &[("extends", "s1"), (key, &value.replace('%', "s0"))]);
    main += &random.service("s3", &common, &[image, ("profiles", "[extra]")]);
    if random.one_in(2) {
        main += &random.service("i", &common, &[image]);
    }
    main += RESOURCES;

    let mut later = "services:\n".to_owned();
    later += &random.service("s0", &common, &[image]);
    let (key, value) = random.entry(REFERENCES);
    later += &random.service("s2", &common, &[(key, &value.replace('%', "s0"))]);
    let mut add = |path: &str, text: String| case.files.push((path.to_owned(), text));
    if random.one_in(3) {
        main += &format!("---\n{later}");
    } else {
        add("compose.override.yaml", later);
    }
    add("compose.yaml", if random.one_in(5) { main.replace('\n', "\r\n") } else { main });
    add("base/base.yaml", format!("services:\n{}", random.service("b", &common, &[image])));
    add("inner/compose.yaml", format!("services:\n{}", random.service("i", &common, &[image])));
    add("inner/.env", "SET=inner\nINNER=inner\n".to_owned());
    add(".env", "SET=set\nEMPTY=\nNUMBER=3\nNO=no\n".to_owned());
    for folder in [".", "base", "inner"] {
        add(&format!("{folder}/e.env"), random.env_file());
        add(&format!("{folder}/f.env"), format!("A={folder}\nF='$SET'\n"));
    }
    case
}
