//! Guesses whether a log line reports an error, by looking for words such as `failed` or `panic`.
//!
//! Programs have no common log format, but they use the same words for errors. A wrong guess does little harm, because
//! a program's error count is compared only with its own earlier counts.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Warning,
    Error,
}

const ERROR_WORDS: [&str; 26] = [
    "aborted",
    "bad",
    "cannot",
    "crit",
    "critical",
    "denied",
    "emerg",
    "err",
    "error",
    "exceeded",
    "exception",
    "failed",
    "failure",
    "fatal",
    "forbidden",
    "invalid",
    "oom",
    "panic",
    "refused",
    "rejected",
    "severe",
    "traceback",
    "unable",
    "unauthorized",
    "unavailable",
    "unreachable",
];
const ERROR_PAIRS: [(&str, &str); 8] = [
    ("can", "t"),
    ("could", "not"),
    ("couldn", "t"),
    ("no", "space"),
    ("no", "such"),
    ("not", "allowed"),
    ("timed", "out"),
    ("too", "many"),
];
/// The endings of the names of exceptions, such as `ValueError`.
const ERROR_ENDINGS: [&str; 2] = ["Error", "Exception"];
const WARNING_WORDS: [&str; 3] = ["alarm", "warn", "warning"];
/// A word does not count after one of the first, as in `0 failed`, or before one of the second, as in `error=null`.
const NONE_BEFORE: [&str; 3] = ["0", "no", "without"];
const NONE_AFTER: [&str; 5] = ["0", "false", "nil", "none", "null"];

/// `line` has no escape codes. Returns `None` for an ordinary line.
pub fn log_level(line: &str) -> Option<LogLevel> {
    let is_in_word = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '/' | '.');
    let words = line.split(|letter| !is_in_word(letter)).map(|word| word.trim_end_matches('.'));
    let words = Vec::from_iter([""].into_iter().chain(words.filter(|word| !word.is_empty())).chain([""]));
    words.windows(3).filter_map(|three| level_of_word(three[0], three[1], three[2])).max()
}

fn level_of_word(before: &str, word: &str, after: &str) -> Option<LogLevel> {
    let is_among = |word: &str, list: &[&str]| list.iter().any(|known| known.eq_ignore_ascii_case(word));
    // Some programs put a level after their own name, as in `production.ERROR`. A path has a slash.
    let level = word.rsplit('.').next().filter(|_| !word.contains('/'))?;
    let is_pair = |(first, second): &(&str, &str)| first.eq_ignore_ascii_case(word) && *second == after;
    let is_error = is_among(level, &ERROR_WORDS)
        || ERROR_PAIRS.iter().any(is_pair)
        || ERROR_ENDINGS.iter().any(|ending| level.ends_with(ending));
    let found =
        if is_error { LogLevel::Error } else { is_among(level, &WARNING_WORDS).then_some(LogLevel::Warning)? };
    (!is_among(before, &NONE_BEFORE) && !is_among(after, &NONE_AFTER)).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_usual_programs_count_and_their_other_lines_do_not() {
        for line in [
            "2027-01-05 10:00:00.120 UTC [71] FATAL:  sorry, too many clients already",
            "redis.exceptions.ResponseError: OOM command not allowed",
            "2027/01/05 10:00:00 [error] 7#7: *3 connect() failed (111: Connection refused)",
            "OOM command not allowed when used memory > 'maxmemory'.",
            "nc: bad address 'databse'",
            "curl: (6) Could not resolve host: pay.example",
            "[2027-01-05 10:00:00] production.ERROR: no mail was sent",
            r#"{"level":"error","msg":"lost"}"#,
            "[Warning] Access denied for user 'app'",
        ] {
            assert_eq!(log_level(line), Some(LogLevel::Error), "{line}");
        }
        assert_eq!(log_level("[warning] <0.1.0> disk resource limit alarm set"), Some(LogLevel::Warning));
        for line in [
            "GET /error HTTP/1.1 200",
            "GET /img/error.png, error.css",
            "12 sent, 0 failed",
            r#"{"msg":"done","error":null}"#,
            "query done: NOERROR, log_error_verbosity=2",
            "",
        ] {
            assert_eq!(log_level(line), None, "{line}");
        }
    }
}
