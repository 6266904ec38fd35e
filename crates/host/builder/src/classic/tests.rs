//! Tests of the parameters of `POST /build`, and the lines of its response.

use serde_json::json;
use skep_image::Digest;

use super::*;
use crate::error::BuildError;
use crate::export::IMAGE_ID;
use crate::progress::{Change, Events, Task};
use crate::wire::{decode, proto};

fn query(text: &str) -> Query {
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in form_urlencoded::parse(text.as_bytes()).into_owned() {
        all.entry(name).or_default().push(value);
    }
    Query(all)
}

#[test]
fn parameters_become_the_attributes_that_buildx_would_send() {
    let text = r#"dockerfile=ci/File&buildargs={"A":"1","UNSET":null}&labels={"l":"v"}&nocache=1&pull=true&shmsize=64
        &extrahosts=a:192.0.2.1&extrahosts=b:192.0.2.2&ulimits=[{"Name":"nofile","Soft":1,"Hard":2}]"#;
    let request = query(&text.replace([' ', '\n'], "")).request("").unwrap();
    let options = request.options().unwrap().remove(0);
    assert_eq!(json!(options.arguments), json!({ "A": "1" }));
    assert_eq!(json!(options.labels), json!({ "l": "v" }));
    assert_eq!(options.no_cache, Some(Vec::new()));
    assert_eq!([request.get("filename"), request.get("image-resolve-mode")], ["ci/File", "pull"]);
    let host = request.host_config().unwrap();
    assert_eq!((host.shm_size, host.ulimits[0].hard), (64, 2));
    assert_eq!(host.extra_hosts, ["a:192.0.2.1", "b:192.0.2.2"]);
    assert_eq!(query("nocache=0").request("").unwrap().options().unwrap()[0].no_cache, None);
}

#[test]
fn parameters_that_cannot_be_served_are_refused() {
    for (text, refusal) in [
        ("squash=1", "--squash is not supported: use a multi-stage build"),
        ("isolation=hyperv", "Unsupported isolation: \"hyperv\""),
        ("version=3", "invalid version \"3\""),
        ("buildargs=[", "error reading buildargs"),
    ] {
        let error = query(text).request("").err().unwrap();
        assert!(error.message.starts_with(refusal), "{text}: {error}");
    }
}

#[test]
fn only_a_buildkit_client_has_a_session_and_only_a_classic_one_an_inline_cache() {
    let facts = |text| (query(text).request("").unwrap().session, query(text).outputs().unwrap().caches.len());
    assert_eq!(facts("session=s"), (String::new(), 1));
    assert_eq!(facts("session=s&version=2&remote=client-session"), ("s".to_owned(), 0));
}

#[test]
fn the_image_gets_every_tag_unless_only_the_cache_is_wanted() {
    let results = query("t=a&t=b:1").outputs().unwrap().results;
    assert_eq!((results[0].kind.as_str(), results[0].get("name")), ("moby", "a,b:1"));
    assert_eq!(query(r#"t=a&outputs=[{"Type":"cacheonly"}]"#).outputs().unwrap().results, []);
}

/// A client of a build whose events the test makes.
struct Screen {
    progress: Progress,
    events: Events,
    lines: Lines,
}

impl Screen {
    fn new(is_classic: bool, is_quiet: bool) -> Self {
        let (progress, events) = Progress::channel();
        Self { progress, events, lines: Lines::new(is_classic, is_quiet) }
    }

    fn step(&self, number: usize) -> Task {
        self.progress.start(format!("[{number}/2] RUN"), Some((number, format!("Step {number}"))))
    }

    /// Returns the lines since the last call.
    fn read(&mut self) -> Vec<Value> {
        std::iter::from_fn(|| self.events.try_recv().ok()).flat_map(|event| self.lines.of_event(event)).collect()
    }
}

fn text(lines: &[Value]) -> String {
    lines.iter().filter_map(|line| line["stream"].as_str()).collect()
}

#[test]
fn a_step_is_shown_after_the_one_before_it_although_both_run_at_once() {
    let mut screen = Screen::new(true, false);
    let [first, second] = [1, 2].map(|number| screen.step(number));
    second.report(Change::Finished { is_cached: true, error: String::new() });
    first.output(b"out\n", false);
    first.output(b"err\n", true);
    assert_eq!(text(&screen.read()), "Step 1\nout\n\x1b[91merr\n\x1b[0m");
    first.finish(Ok(())).unwrap();
    assert_eq!(text(&screen.read()), "Step 2\n ---> Using cache\n");
}

#[test]
fn a_quiet_build_shows_its_steps_only_if_it_fails() {
    let mut screen = Screen::new(true, true);
    screen.step(1).output(b"out\n", false);
    assert_eq!(screen.read().len(), 0);
    let error = BuildError { exit: Some(("make".to_owned(), 2)), ..invalid("failed") };
    let lines = screen.lines.of_result(&Err(error), &[]);
    let message = "The command 'make' returned a non-zero code: 2";
    assert_eq!(text(&lines), "Step 1\nout\n");
    assert_eq!(lines.last().unwrap(), &json!({ "errorDetail": { "code": 2, "message": message }, "error": message }));
}

#[test]
fn each_kind_of_client_finds_the_id_of_the_image_where_it_looks() {
    let id = Digest::of(b"config");
    let exported = Ok([(IMAGE_ID.to_owned(), id.to_string())].into());
    let lines = |is_classic, is_quiet| Lines::new(is_classic, is_quiet).of_result(&exported, &["app:1".to_owned()]);
    assert_eq!(text(&lines(true, false)), format!("Successfully built {}\nSuccessfully tagged app:1\n", id.short()));
    assert_eq!(lines(true, false)[0], json!({ "aux": { "ID": id } }));
    assert_eq!(text(&lines(true, true)), format!("{id}\n"));
    assert_eq!(lines(false, false), [json!({ "id": "moby.image.id", "aux": { "ID": id } })]);
}

#[test]
fn a_buildkit_client_gets_a_trace_of_the_steps_that_have_a_title() {
    use base64::prelude::{BASE64_STANDARD, Engine};
    let mut screen = Screen::new(false, false);
    screen.progress.start(String::new(), None).output(b"hidden", false);
    let step = screen.step(1);
    step.output(b"err", true);
    assert!(step.finish::<()>(Err(invalid("failed"))).is_err());
    let trace = |line: &Value| decode(BASE64_STANDARD.decode(line["aux"].as_str().unwrap()).unwrap().into()).unwrap();
    let updates: Vec<proto::StatusUpdate> = screen.read().iter().map(trace).collect();
    let [started, output, ended] = &updates[..] else { panic!("{updates:?}") };
    assert_eq!((started.vertexes[0].name.as_str(), started.vertexes[0].completed), ("[1/2] RUN", None));
    assert_eq!((&output.logs[0].vertex, output.logs[0].stream), (&started.vertexes[0].digest, 2));
    assert_eq!((ended.vertexes[0].error.as_str(), ended.vertexes[0].completed.is_some()), ("failed", true));
}

#[test]
fn the_output_of_a_step_is_clipped_at_16_mib() {
    let mut screen = Screen::new(true, false);
    let step = screen.step(1);
    let mebibyte = vec![b'x'; 1 << 20];
    (0..20).for_each(|_| step.output(&mebibyte, false));
    let shown = text(&screen.read());
    let notice = "\n[output clipped, log limit 16MiB reached]\n";
    assert!(shown.ends_with(notice));
    assert_eq!(shown.len(), "Step 1\n".len() + (16 << 20) + notice.len());
}
