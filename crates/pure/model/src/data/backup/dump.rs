//! Wraps a backup hook in a shell command, and checks the hook's output. A backup hook is a user's command whose
//! output, such as a database dump, is stored as the backup.
//!
//! A hook can fail and still exit with 0, for example in a pipe. Its output must then not count as a backup.

use std::ops::Range;

use crate::size::format_bytes;

/// A database's files, with their indexes, are assumed to be this many times as large as its dump.
pub const FILES_PER_DUMP: u64 = 3;
/// Length and first bytes of gzip's output for no input.
const EMPTY_GZIP_BYTES: u64 = 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// A smaller dump may halve when a few rows go.
const LEAST_COMPARED_BYTES: u64 = 1024;

/// Runs `$1` so that a pipe fails with any of its commands. Debian's `sh` cannot, but its images have bash.
const WITH_PIPEFAIL: &str = r#"if (set -o pipefail) 2>/dev/null; then exec sh -o pipefail -c "$1"; fi
if command -v bash >/dev/null; then exec bash -o pipefail -c "$1"; fi
echo "no shell of this image notices a failure in a pipe; remove the pipe, since skep compresses backups" >&2
exit 1"#;

/// The same for the script of an inner shell, as in `su postgres -c SCRIPT`. It goes between these two words.
const AROUND_INNER_SCRIPT: [&str; 2] = [
    "'skep_script=$(cat <<\\SKEP_END\n'",
    "'\nSKEP_END\n)\n(set -o pipefail) 2>/dev/null || exec bash -o pipefail -c \"$skep_script\"\n\
     set -o pipefail; eval \"$skep_script\"'",
];
/// The programs whose option `-c` takes a script.
const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "zsh", "su", "runuser"];

/// The words that run a hook or a load command.
pub fn hook_words(command: &str) -> Vec<String> {
    let Scan { has_pipe, inner_scripts_with_pipes } = Scan::of(command);
    let mut command = command.to_owned();
    for script in inner_scripts_with_pipes.into_iter().rev() {
        command.insert_str(script.end, AROUND_INNER_SCRIPT[1]);
        command.insert_str(script.start, AROUND_INNER_SCRIPT[0]);
    }
    let words: &[&str] = if has_pipe { &["sh", "-c", WITH_PIPEFAIL, "sh", &command] } else { &["sh", "-c", &command] };
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// The pipes of a command. A pipe hides the failure of all its commands but the last.
#[derive(Default)]
struct Scan {
    has_pipe: bool,
    /// The places of these words in the command, with their quotes.
    inner_scripts_with_pipes: Vec<Range<usize>>,
}

impl Scan {
    fn of(command: &str) -> Self {
        let mut scan = Self::default();
        let (mut quote, mut word_start) = (None, 0);
        let mut letters = command.char_indices().chain([(command.len(), ';')]).peekable();
        while let Some((at, letter)) = letters.next() {
            match (letter, quote) {
                ('\\', None | Some('"')) => _ = letters.next(),
                ('\'' | '"', None) => quote = Some(letter),
                (_, Some(open)) if letter == open => quote = None,
                (' ' | '\t' | '\n' | ';' | '&' | '|' | '<' | '>' | ')', None) => {
                    let (before, word) = (&command[..word_start.min(at)], &command[word_start.min(at)..at]);
                    if takes_script(before) && Self::of(&word.replace(['\'', '"'], " ")).has_pipe {
                        scan.inner_scripts_with_pipes.push(word_start..at);
                    }
                    scan.has_pipe |= letter == '|' && letters.next_if(|(_, next)| *next == '|').is_none();
                    word_start = letters.peek().map_or(at, |(next, _)| *next);
                }
                _ => {}
            }
        }
        scan
    }
}

/// Whether the word that follows this text is the script of a shell, and not, say, the query of `psql -c`.
fn takes_script(before: &str) -> bool {
    let is_shell = |word: &str| SHELLS.contains(&word.rsplit('/').next().unwrap_or(word));
    let mut words = before.split_whitespace().rev();
    let has_option = words.next().is_some_and(|last| last.starts_with('-') && last.ends_with('c'));
    // A user's name may stand between `su` and its option.
    match Vec::from_iter(words.filter(|word| !word.starts_with('-')).take(2))[..] {
        [program, ..] if is_shell(program) => has_option,
        [_, "su" | "runuser"] => has_option,
        _ => false,
    }
}

/// Measures a hook's output.
#[derive(Debug, Default)]
pub struct DumpMeter {
    bytes: u64,
    is_gzip: bool,
    has_content: bool,
}

impl DumpMeter {
    pub fn add(&mut self, output: &[u8]) {
        self.is_gzip |= self.bytes == 0 && output.starts_with(&GZIP_MAGIC);
        self.has_content = self.has_content || !output.trim_ascii().is_empty();
        self.bytes += output.len() as u64;
    }

    /// Fails if the whole output is no backup of `volume`. `last_bytes` is the size of its last good dump.
    pub fn check(&self, volume: &str, last_bytes: Option<u64>) -> Result<(), String> {
        if !self.has_content || (self.is_gzip && self.bytes <= EMPTY_GZIP_BYTES) {
            return Err("the hook printed no dump; make it write to its standard output, not to a file".to_owned());
        }
        match last_bytes.filter(|last| *last >= LEAST_COMPARED_BYTES && self.bytes < last / 2) {
            Some(last) => Err(format!(
                "the hook's dump has shrunk from {} to {}; if that is right, run `skep backup now --give-up \
                 {volume}`",
                format_bytes(last),
                format_bytes(self.bytes)
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_pipe(command: &str) -> bool {
        Scan::of(command).has_pipe
    }

    #[test]
    fn only_a_bar_that_the_shell_reads_as_a_pipe_counts() {
        for command in ["a | b", "a|b", "a || b | c", r#"a "x\"" | b"#] {
            assert!(has_pipe(command), "{command}");
        }
        for command in ["a", "a || b", "a 'x|y'", r#"a "it's|y""#, r"a \| b"] {
            assert!(!has_pipe(command), "{command}");
        }
    }

    #[test]
    fn a_pipe_in_the_script_of_an_inner_shell_is_found_and_one_in_a_query_is_not() {
        let scripts = |command: &'static str| {
            Vec::from_iter(Scan::of(command).inner_scripts_with_pipes.into_iter().map(|place| &command[place]))
        };
        assert_eq!(scripts("su - postgres -c 'pg_dump app | gzip' 2>&1"), ["'pg_dump app | gzip'"]);
        assert_eq!(scripts(r#"cd /; gosu db /bin/bash -ec "dump $DB|gzip""#), [r#""dump $DB|gzip""#]);
        for command in ["psql -c 'select 1 | 2'", "gosu postgres psql -c 'select 1|2'", "sh -c 'a || b'", "sh -c ''"] {
            assert_eq!(scripts(command), [""; 0], "{command}");
        }
    }

    #[test]
    fn a_dump_that_is_empty_or_has_halved_is_refused() {
        let counts = |output: &[u8], last_bytes| {
            let mut meter = DumpMeter::default();
            meter.add(output);
            meter.check("data", last_bytes).is_ok()
        };
        assert!(!counts(b"", None) && !counts(b"\n", None));
        assert!(!counts(&[&GZIP_MAGIC[..], &[0; 18]].concat(), None));
        assert!(!counts(&[b'x'; 999], Some(2000)));
        assert!(counts(&[b'x'; 1000], Some(2000)) && counts(b"x", Some(100)) && counts(b"x", None));
    }
}
