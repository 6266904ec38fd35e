//! The protocol of the child process.

use std::io::{self, BufRead, BufReader, Cursor, Write};
use std::process::ExitCode;

use skep_backup::{Consistency, ErrorKind, Event, Job, Phase, hook};

use crate::files::files_in;
use crate::fixture::{Fixture, NAME, snapshot_of};

fn line_of(job: &Job) -> Vec<u8> {
    (serde_json::to_string(job).unwrap() + "\n").into_bytes()
}

/// Returns the exit code, the output and its last event.
fn run(input: Vec<u8>) -> (ExitCode, String, Event) {
    let mut output = Vec::new();
    let code = skep_backup::run(Cursor::new(input), &mut output);
    let output = String::from_utf8(output).unwrap();
    let last = output.lines().map(|line| serde_json::from_str(line).unwrap()).next_back().unwrap();
    (code, output, last)
}

#[test]
fn a_job_is_one_line_that_its_hooks_output_follows() {
    let fixture = Fixture::new();
    let (code, _, last) = run([line_of(&fixture.dump_job()), hook::frames(b"rows\n"), hook::end(0)].concat());
    let Event::Done(outcome) = last else { panic!("{last:?}") };
    let snapshot = snapshot_of(outcome);
    assert_eq!((code, snapshot.consistency, snapshot.bytes), (ExitCode::SUCCESS, Some(Consistency::Hook), 5));
}

#[test]
fn neither_an_error_nor_debug_shows_the_password() {
    let fixture = Fixture::new();
    let password = fixture.repository().password;
    let job = fixture.dump_job();
    assert!(!format!("{job:?} {:?}", fixture.key).contains(password.expose()));

    let line = String::from_utf8(line_of(&job)).unwrap();
    let misplaced = line.replace("\"create\":true", &format!("\"create\":\"{}\"", password.expose()));
    let too_long = " ".repeat(1 << 20) + &line;
    for (input, kind) in [(misplaced, ErrorKind::Invalid), (too_long, ErrorKind::Invalid), (line, ErrorKind::Hook)] {
        let (code, output, last) = run(input.into_bytes());
        assert!(matches!(last, Event::Failed(error) if error.kind == kind), "{output}");
        assert!(code == ExitCode::FAILURE && !output.contains(password.expose()));
    }
}

#[test]
fn a_job_reports_progress_and_ends_cleanly_when_its_output_is_closed() {
    let fixture = Fixture::new();
    let (input, mut to_child) = io::pipe().unwrap();
    let (from_child, output) = io::pipe().unwrap();
    let child = std::thread::spawn(move || skep_backup::run(input, output));
    to_child.write_all(&line_of(&fixture.dump_job())).unwrap();
    // The hook never ends by itself.
    let hook = std::thread::spawn(move || while to_child.write_all(&hook::frames(&[0; 4096])).is_ok() {});

    let mut events = BufReader::new(from_child).lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap());
    assert!(events.any(|event| matches!(event, Event::Progress(now) if now.phase == Phase::Saving && now.bytes > 0)));
    drop(events);
    assert_eq!(child.join().unwrap(), ExitCode::FAILURE);
    hook.join().unwrap();
    let left = files_in(&fixture.path("target").join(NAME));
    assert_eq!(left.len(), 2, "only the config and the key stay: {left:?}");
}
