//! Tells a dump from the output of a hook that has failed without saying so.

use crate::size::format_bytes;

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

/// The words that run a hook or a load command.
pub fn hook_words(command: &str) -> Vec<String> {
    let words: &[&str] =
        if has_pipe(command) { &["sh", "-c", WITH_PIPEFAIL, "sh", command] } else { &["sh", "-c", command] };
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn has_pipe(command: &str) -> bool {
    let mut quote = None;
    let mut letters = command.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', None | Some('"')) => _ = letters.next(),
            ('\'' | '"', None) => quote = Some(letter),
            (_, Some(open)) if letter == open => quote = None,
            ('|', None) if letters.next_if_eq(&'|').is_none() => return true,
            _ => {}
        }
    }
    false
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
                "the hook's dump has shrunk from {} to {}; if that is right, run `skep backup now {volume} \
                 --accept-smaller`",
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
