//! Compares this proxy with a real Traefik. Both get the same generated requests, responses and regular expressions,
//! and must behave alike.
//!
//! `SKEP_TRAEFIK_SEED` and `SKEP_TRAEFIK_ROUNDS` choose the cases. The generators leave out what
//! `docs/reference/proxy.md` lists as different on purpose.

use std::fmt::Write as _;
use std::process::{Child, Command, Stdio};

use super::raw::{Http2, Message, Scripted, ask, field};
use super::*;

const EXCHANGES_PER_ROUND: usize = 200;
const EXPRESSIONS_PER_ROUND: usize = 60;

/// Seeds of the rounds.
pub(super) fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).map_or(1, |text| text.parse().unwrap());
    number("SKEP_TRAEFIK_SEED")..number("SKEP_TRAEFIK_SEED") + number("SKEP_TRAEFIK_ROUNDS")
}

/// A linear congruential generator, so that a seed means the same cases with every version of `rand`.
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    /// Picks one of the choices between `¦`.
    pub(super) fn pick<'a>(&mut self, choices: &'a str) -> &'a str {
        choices.split('¦').nth(self.below(choices.split('¦').count())).unwrap()
    }

    pub(super) fn several(&mut self, most: usize, choices: &str) -> String {
        (0..self.below(most + 1)).map(|_| self.pick(choices)).collect()
    }
}

/// Returns the bytes of a text in which `ÿ` stands for the byte 0xFF.
fn bytes(text: &str) -> Vec<u8> {
    text.split('ÿ').map(str::as_bytes).collect::<Vec<_>>().join(&0xff)
}

/// The port stays bound, so that no other test gets it. With `SO_REUSEADDR` on both, another program can listen on it.
pub(crate) fn reserve_port() -> (impl Sized, SocketAddr) {
    let reserved = socket().unwrap();
    rustix::net::sockopt::set_socket_reuseaddr(&reserved, true).unwrap();
    rustix::net::bind(&reserved, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = rustix::net::getsockname(&reserved).unwrap().try_into().unwrap();
    (reserved, address)
}

/// Both proxies with the same routers, and one task behind them.
pub(super) struct Pair {
    pub(super) host: Host,
    task: Scripted,
    traefik: Child,
    pub(super) traefik_address: SocketAddr,
    _folder: tempfile::TempDir,
}

impl Pair {
    pub(super) async fn start(routers: &str) -> Self {
        let routers = format!("{routers} R.ready.rule=Host(`ready`) R.ready.service=s");
        let task = Scripted::start();
        let host = Host::new("");
        host.deploy_with_problems(&[(&format!("{routers} S.s.loadbalancer.server.port=80"), &[&task.server])]);

        let mut file = format!("http.services.s.loadbalancer.servers = [{{url='http://{}'}}]\n", task.server.address);
        for (key, value) in labels(&routers) {
            // Traefik would take `{{` for a template.
            let escaped = value.chars().map(|character| format!("\\U{:08x}", u32::from(character)));
            writeln!(file, "{} = \"{}\"", key.trim_start_matches("traefik."), String::from_iter(escaped)).unwrap();
        }
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("routes.toml"), file).unwrap();
        let (_reserved, traefik_address) = reserve_port();
        let traefik = Command::new("traefik")
            .args(["--global.checkNewVersion=false", "--providers.file.filename=routes.toml"])
            .args(["--providers.file.watch=false", "--providers.providersThrottleDuration=1ms"])
            .arg(format!("--entrypoints.web.address={traefik_address}"))
            .current_dir(folder.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("./test installs Traefik");
        let pair = Self { host, task, traefik, traefik_address, _folder: folder };
        until("Traefik listens", async || TcpStream::connect(traefik_address).await.is_ok()).await;
        let ready = async || ask(traefik_address, b"GET / HTTP/1.1\r\nHost: ready\r\n\r\n").await;
        until("Traefik has its routers", async || ready().await[0].body == "ok").await;
        pair.task.take_requests();
        pair
    }

    /// Sends a request to this proxy and to Traefik, and returns what is compared of each exchange.
    async fn exchange(&self, request: &str) -> [Vec<String>; 2] {
        let mut both = [Vec::new(), Vec::new()];
        for (facts, address) in both.iter_mut().zip([self.host.address(), self.traefik_address]) {
            let responses = ask(address, &bytes(request)).await;
            facts.extend(responses.iter().chain(&self.task.take_requests()).map(comparable));
        }
        both
    }

    async fn exchange_in_http2(&self, host: &str, target: &str) -> [Vec<String>; 2] {
        let mut both = [Vec::new(), Vec::new()];
        for (facts, address) in both.iter_mut().zip([self.host.address(), self.traefik_address]) {
            let response = Http2::connect(address).await.get(host, &field(":path", &bytes(target))).await;
            facts.push(format!("{} heads, body: {}", response.blocks.len(), response.body == "ok"));
            facts.extend(self.task.take_requests().iter().map(comparable));
        }
        both
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        let _ = self.traefik.kill();
        let _ = self.traefik.wait();
    }
}

/// Decodes the escapes that mean the same as the byte itself.
fn unescaped(text: &str) -> String {
    let decode = |piece: &str| match piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
        Some(byte @ 0x80..) => format!("\\x{byte:02X}{}", &piece[2..]),
        Some(byte) if b"/?%&=+;".contains(&byte) => format!("%{byte:02X}{}", &piece[2..]),
        Some(byte) => format!("{}{}", char::from(byte), &piece[2..]),
        None => format!("%{piece}"),
    };
    let mut pieces = text.split('%');
    pieces.next().unwrap().to_owned() + &pieces.map(decode).collect::<String>()
}

fn comparable(message: &Message) -> String {
    let is_compared = |name: &str| {
        name.starts_with("t-")
            || ["link", "location", "x-forwarded-for", "x-forwarded-prefix", "x-frame-options"].contains(&name)
    };
    let mut headers = Vec::from_iter(message.headers.iter().filter(|(name, _)| is_compared(name)));
    headers.sort_by_key(|(name, _)| name);
    let mut headers = Vec::from_iter(headers.iter().map(|(name, value)| format!("{name}: {}", unescaped(value))));
    let count = headers.len();
    headers.dedup();
    let is_own_text = ["30", "40", "50"].iter().any(|status| message.second_word().starts_with(status));
    let body = if is_own_text { "" } else { &message.body };
    // Traefik answers 500 to an invalid response.
    let word = if message.second_word() == "500" { "502" } else { message.second_word() };
    format!("{} {count} {headers:?} {body}", unescaped(word))
}

pub(super) fn report(faults: &[String]) {
    assert!(faults.is_empty(), "{} differences:\n{}", faults.len(), faults[..faults.len().min(20)].join("\n"));
}

const MIDDLEWARES: [(&str, &str); 8] = [
    ("plain", ""),
    ("strip", "stripprefix.prefixes=/a"),
    ("add", "addprefix.prefix=/p"),
    ("regex", r"replacepathregex.regex=^/([\w-.]+)/ M.regex.replacepathregex.replacement=/${1}x/"),
    ("headers", "headers.customrequestheaders.X-Forwarded-For= M.headers.headers.framedeny=true"),
    ("redirect", "redirectscheme.scheme=https"),
    ("encoded", "encodedcharacters.allowencodedslash=true"),
    ("regex-strip", r"stripprefixregex.regex=/[\w-.]+/"),
];
const HEADERS: &str = "T-A: 1\r\n¦t-a:2\r\n¦T-B:\r\n¦T-C: \t a\tb \r\n¦T-D: üÿ\r\n¦T-E: \"<,>\"\r\n¦T-F_G: 1\r\n";

fn target(dice: &mut Dice, host: &str) -> String {
    // Go escapes a whole path anew if it has a raw byte, which decodes `%2F`. So a path has only one of the two kinds.
    let pieces = ["a¦b¦/¦/./x¦/../x¦\"¦<¦>¦`¦{¦}¦|¦^¦[¦ü¦ÿ¦\\¦%20¦%41", "a¦/¦-¦~¦:¦@¦+¦,¦;¦%2F¦%3b¦%25¦%c3%bc¦%7e"];
    let kind = dice.below(2);
    let path = format!("/{}{}", dice.pick("¦a/¦b/"), dice.several(5, pieces[kind]));
    // Traefik decodes a `%2F` that follows a stripped prefix.
    let path = if host.ends_with("strip") { path.replace("%2F", "%3B") } else { path };
    let query = dice.several(6, "a¦=¦&¦\"¦<¦>¦`¦{¦}¦|¦\\¦^¦ü¦ÿ¦%22¦%zz¦+¦?¦/");
    if query.is_empty() { path } else { format!("{path}?{query}") }
}

fn request(dice: &mut Dice, host: &str) -> String {
    let many = dice.pick("¦¦¦T-Many: 1\r\n").repeat(150);
    let headers = dice.several(3, HEADERS);
    let end = dice.pick(
        "\r\n¦\r\n¦Connection: T-A\r\n\r\n¦X-Forwarded-For: 192.0.2.1\r\n\r\n¦Content-Length: 9\r\n\r\nGET /<>\r\n¦\
         Transfer-Encoding: chunked\r\n\r\n2;x=y\r\n<>\r\n1\r\n\"\r\n0\r\n\r\n¦Content-Length: x\r\n\r\n",
    );
    let method = dice.pick("GET¦POST¦PUT¦PROPFIND¦OPTIONS¦get");
    let origin = dice.pick("¦¦¦¦http://HOST").replace("HOST", host);
    let suffix = dice.pick("¦¦¦:8080¦.");
    format!("{method} {origin}{} HTTP/1.1\r\nHost: {host}{suffix}\r\n{many}{headers}{end}", target(dice, host))
}

fn response(dice: &mut Dice) -> String {
    let interim = dice.several(2, "¦¦HTTP/1.1 102 Processing\r\n\r\n¦HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n");
    let status = dice.pick("200 OK¦200¦200 ¦201 Fine ü¦299 Odd¦204 No Content¦304 Not Modified¦418 I'm a teapot");
    let many = dice.pick("¦¦¦Link: </b>\r\n").repeat(150);
    let headers =
        dice.several(3, HEADERS) + &dice.several(1, "Untidy : 1\r\n¦T-I: a;\r\n b\r\n¦T-J: a\r\n\t  b\r\n c\r\n");
    let end = dice.pick(
        "Content-Length: 2\r\n\r\nok¦Content-Length: 2\r\nContent-Length: 2\r\n\r\nok¦\r\nok¦\
         Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n¦Content-Length: 2\r\nContent-Length: 3\r\n\r\nok¦\
         Transfer-Encoding: chunked\r\nContent-Length: 1\r\n\r\n2\r\nok\r\n0\r\n\r\n",
    );
    let has_body = !status.starts_with("204") && !status.starts_with("304");
    let end = if has_body { end } else { "\r\n" };
    format!("{interim}HTTP/1.1 {status}\r\nConnection: close\r\n{many}{headers}{end}")
}

#[tokio::test]
async fn generated_exchanges_pass_as_they_pass_traefik() {
    let mut routers = String::new();
    for (name, options) in MIDDLEWARES {
        write!(routers, " R.{name}.rule=Host(`{name}`) R.{name}.service=s").unwrap();
        if !options.is_empty() {
            write!(routers, " R.{name}.middlewares={name} M.{name}.{options}").unwrap();
        }
    }
    let pair = Pair::start(&routers).await;
    for seed in seeds() {
        let dice = &mut Dice(seed);
        let mut faults = Vec::new();
        for _ in 0..EXCHANGES_PER_ROUND {
            let host = MIDDLEWARES[dice.below(MIDDLEWARES.len())].0;
            let response = response(dice);
            pair.task.follow(b"", &bytes(&response));
            let is_http2 = dice.below(3) == 0;
            let request = if is_http2 { target(dice, host) } else { request(dice, host) };
            let [ours, theirs] =
                if is_http2 { pair.exchange_in_http2(host, &request).await } else { pair.exchange(&request).await };
            if ours != theirs {
                let [request, response] =
                    [request, response].map(|text| text.replace("T-Many: 1\r\n", "").replace("Link: </b>\r\n", ""));
                faults.push(format!(
                    "seed {seed}, {host}: {request:?} {response:?}\n  skep    {ours:?}\n  Traefik {theirs:?}"
                ));
            }
        }
        report(&faults);
    }
}

fn expression(dice: &mut Dice, depth: usize) -> String {
    const MEMBERS: &str =
        r"a¦b¦K¦-¦-¦.¦_¦[¦&&¦~~¦--¦^¦\w¦\W¦\d¦\s¦\S¦\]¦\-¦a-c¦[:alpha:]¦[:^digit:]¦\pL¦\P{Greek}¦ü¦\x41";
    const OPERANDS: &str = concat!(
        r"a¦a¦b¦k¦1¦-¦.¦.¦^¦$¦ü¦]¦}¦{¦{id}¦{,2}¦{01}¦#¦&¦~¦\w¦\W¦\d¦\D¦\s¦\b¦\B¦\A¦\z¦\<¦\>¦\_¦\.¦\/¦",
        r"\Qa.\E¦\Q\E¦\101¦\x{fc}¦\pL¦\p{^Lu}¦(?i)¦(?U)¦(?-i)¦|"
    );
    let item = |dice: &mut Dice| {
        let operand = match dice.below(6) {
            0 if depth > 0 => format!("({}{})", dice.pick("¦¦?:¦?i:¦?P<n>¦?<1a>¦?sU:"), expression(dice, depth - 1)),
            1 => format!("[{}{}{}]", dice.pick("¦¦^¦]¦^]"), dice.pick(MEMBERS), dice.several(3, MEMBERS)),
            _ => dice.pick(OPERANDS).to_owned(),
        };
        operand + dice.pick("¦¦¦¦¦*¦+¦?¦*?¦+?¦{2}¦{1,}¦{0,2}?")
    };
    (0..=dice.below(3)).map(|_| item(dice)).collect()
}

#[tokio::test]
async fn generated_regular_expressions_match_and_replace_as_in_traefik() {
    for seed in seeds() {
        let dice = &mut Dice(seed);
        let mut routers = String::new();
        let mut cases = Vec::new();
        for number in 0..EXPRESSIONS_PER_ROUND {
            let expression = expression(dice, 2);
            let template = dice.several(4, "$0¦$1¦${1}¦$2¦$n¦${n}¦$1a¦$01¦$$¦$¦${¦x¦-");
            let rule = format!("Host(`r{number}`)&&(Path(`/valid`)||HeaderRegexp(`T`,`{expression}`))");
            let redirect = format!("M.r{number}.redirectregex");
            write!(
                routers,
                r" R.r{number}.rule={rule} R.r{number}.service=noop@internal R.r{number}.middlewares=r{number}
                {redirect}.regex=^[^?]*\?.*?(?:{expression}) {redirect}.replacement=http://x/?{template}!"
            )
            .unwrap();
            cases.push((format!("r{number}"), expression, template));
        }
        let pair = Pair::start(&routers).await;
        let mut faults = Vec::new();
        let mut valid = 0;
        for (host, expression, template) in cases {
            let request =
                |target: &str, value: &str| format!("GET {target} HTTP/1.1\r\nHost: {host}\r\nT: {value}\r\n\r\n");
            // Some expressions that Go refuses are accepted on purpose.
            if pair.exchange(&request("/valid", "")).await[1][0].starts_with("404") {
                continue;
            }
            valid += 1;
            for _ in 0..8 {
                let text = dice.several(5, "a¦a¦b¦A¦k¦K¦1¦-¦.¦_¦[¦]¦&¦~¦{id}¦{¦}¦^¦/");
                let value = dice.several(2, "¦ü¦Ü¦٣¦λ¦\u{212a}¦a\u{a0}a¦a a¦<¦>¦#") + &text;
                for request in [request("/", &value), request(&format!("/valid?{text}"), "")] {
                    let [ours, theirs] = pair.exchange(&request).await;
                    if ours != theirs {
                        faults.push(format!(
                            "seed {seed}: {expression} {template} {request:?}\n  skep    {ours:?}\n  Traefik {theirs:?}"
                        ));
                    }
                }
            }
        }
        report(&faults);
        assert!(valid > EXPRESSIONS_PER_ROUND / 2, "seed {seed}: Traefik accepts only {valid} expressions");
    }
}
