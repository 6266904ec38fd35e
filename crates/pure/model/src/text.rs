//! Users' text: makes it safe to show, and reads booleans in it.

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
