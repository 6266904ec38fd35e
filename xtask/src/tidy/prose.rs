//! Checks the line width of comments and Markdown pages, which rustfmt does not wrap.

use std::path::Path;

const WIDTH: usize = 120;

pub(super) fn check(root: &Path, tracked: &[String], faults: &mut Vec<String>) {
    for path in tracked.iter().filter(|path| path.ends_with(".rs") || path.ends_with(".md")) {
        let text = std::fs::read_to_string(root.join(path)).unwrap_or_default();
        let mut in_code = false;
        let wide = text.lines().zip(1..).filter(|(line, _)| {
            in_code ^= line.trim_start_matches([' ', '/', '!']).starts_with("```");
            !in_code && is_too_wide(line, path.ends_with(".md"))
        });
        faults.extend(wide.map(|(_, number)| format!("{path}:{number}: wrap this line at {WIDTH} characters")));
    }
}

/// Tables, commands and conformance lines cannot be wrapped.
fn is_too_wide(line: &str, is_page: bool) -> bool {
    let is_prose = if is_page { !line.starts_with("    ") } else { line.trim_start().starts_with("//") };
    is_prose && !line.contains(" | ") && line.chars().count() > WIDTH
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prose_must_be_wrapped() {
        let wide = |start: &str, is_page| is_too_wide(&format!("{start}{}", "a".repeat(WIDTH)), is_page);
        assert!(wide("    /// ", false) && wide("- ", true));
        assert!(!wide("", true) && !wide("| a | ", true) && !wide("    ", true) && !wide("let ", false));
    }
}
