//! The limits on a catalogue and its templates. docs/reference/limits.md lists them.

pub(crate) const TEMPLATES: usize = 5_000;
/// Size of all templates' files together, also of those that are invalid.
pub(crate) const CATALOGUE_BYTES: usize = 32 << 20;
/// Size of one file of a template.
pub(crate) const FILE_BYTES: u64 = 1 << 20;
/// Size of all text that a template's variables expand to.
pub(crate) const EXPANDED_BYTES: usize = 4 << 20;
/// Length of a chain of variables that name each other.
pub(crate) const NESTING: usize = 32;
/// Number of the files, of the domains, and of the generated secrets of a template.
pub(crate) const ITEMS: usize = 200;
/// Size of the list of what a template asks of the host.
pub(crate) const HOST_ACCESS_BYTES: usize = 8 << 10;
/// Length that a helper such as `${password:32}` may ask for.
pub(crate) const SECRET_LENGTH: usize = 1024;
/// Length of the name of a template, and of each part of a file's path.
pub(crate) const NAME_BYTES: usize = 100;
/// Number of characters at which a description, a reason or another text for people is cut.
pub(crate) const SHOWN_CHARACTERS: usize = 400;

/// Returns a template's text as one short line that cannot steer a terminal.
pub(crate) fn shown(text: &str) -> String {
    let line = skep_model::text::plain(text);
    let line = line.trim();
    match line.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_owned(),
    }
}
