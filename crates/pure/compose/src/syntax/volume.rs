//! Short syntax of mounts: `[SOURCE:]TARGET[:OPTIONS]`.

#[derive(Default)]
pub(crate) struct Mount<'a> {
    /// Empty for an anonymous volume.
    pub(crate) source: &'a str,
    pub(crate) target: &'a str,
    /// Options, with commas between them.
    pub(crate) options: &'a str,
}

impl Mount<'_> {
    /// Returns true if the source is a path, and not the name of a volume.
    pub(crate) fn is_bind(&self) -> bool {
        self.source.starts_with(['.', '/', '~']) || self.source.starts_with(r"\\") || drive_length(self.source) > 0
    }
}

pub(crate) fn parse(text: &str) -> Result<Mount<'_>, &'static str> {
    if (1..=2).contains(&text.len()) {
        return Ok(Mount { target: text, ..Mount::default() });
    }
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(colon) = rest[drive_length(rest)..].find(':').filter(|_| parts.len() < 3) {
        let end = drive_length(rest) + colon;
        parts.push(&rest[..end]);
        rest = &rest[end + 1..];
    }
    parts.push(rest);
    match parts[..] {
        _ if parts.contains(&"") => Err("a part of it is empty; write SOURCE:TARGET"),
        [target] => Ok(Mount { target, ..Mount::default() }),
        [source, target] => Ok(Mount { source, target, options: "" }),
        [source, target, options] => Ok(Mount { source, target, options }),
        _ => Err("it has too many colons; write SOURCE:TARGET:OPTIONS"),
    }
}

/// Returns the length of a Windows drive such as `C:` at the start of `text`, or 0.
pub(crate) fn drive_length(text: &str) -> usize {
    let mut characters = text.chars();
    match (characters.next(), characters.next()) {
        (Some(letter), Some(':')) if letter.is_alphabetic() => letter.len_utf8() + 1,
        _ => 0,
    }
}
