//! Helpers for text from users: makes it safe to print on a terminal, parses booleans, and suggests a name for a typo.
//! It also has a few phrases that several crates print.

/// Parses a boolean as Go's `strconv.ParseBool` does, which Docker uses for flags, options and filters.
pub fn parse_go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Returns one line that cannot steer a terminal or reorder its neighbours. Colours and cursor movements are dropped,
/// and other control characters become spaces.
pub fn plain(text: &str) -> String {
    let (mut out, mut letters) = (String::with_capacity(text.len()), text.chars().peekable());
    while let Some(letter) = letters.next() {
        match letter {
            '\x1b' if letters.next_if_eq(&'[').is_some() => {
                while letters.next_if(|it| matches!(it, ' '..='?')).is_some() {}
                letters.next_if(|it| matches!(it, '@'..='~'));
            }
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => out.push(' '),
            _ => out.push(if letter.is_control() { ' ' } else { letter }),
        }
    }
    out
}

/// Returns a number with its noun: `1 task` or `2 tasks`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Returns the name that was probably meant by a mistyped one.
pub fn nearest<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = (typed.len() / 3).clamp(1, 3);
    let distances =
        names.into_iter().map(|name| (strsim::osa_distance(&typed.to_lowercase(), &name.to_lowercase()), name));
    distances.min().filter(|(distance, _)| *distance <= allowed).map(|(_, name)| name)
}

/// Returns the error for a name that is none of a stack's services, which have their names of the Compose file.
pub fn no_such_service(stack: &str, typed: &str, names: &[&str]) -> String {
    let advice = nearest(typed, names.iter().copied()).map(|near| format!(". Did you mean {near}?"));
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    format!("the stack {stack} {NO_SERVICE} {typed}: it has {names}{}", advice.unwrap_or_default())
}

/// The words by which a client knows [`no_such_service`].
pub const NO_SERVICE: &str = "has no service";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_are_spelled_as_in_go() {
        assert_eq!(["1", "t", "True", "TRUE"].map(parse_go_bool), [Some(true); 4]);
        assert_eq!(["0", "F", "false", "False"].map(parse_go_bool), [Some(false); 4]);
        assert_eq!(["", "yes", "tRUE", " true"].map(parse_go_bool), [None; 4]);
    }

    #[test]
    fn escape_codes_lose_their_effect() {
        assert_eq!(plain("\x1b[1;31mröt\x1b[0m\r\x1b]0;title\x07\u{9b}\u{202e}<b>\x1b["), "röt  ]0;title   <b>");
    }
}
