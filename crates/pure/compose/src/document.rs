//! Lets other crates read and write text and YAML files without loading a project.

use crate::files::MemoryFiles;
use crate::problem::Problem;
use crate::reader::{Reader, Text};
use crate::tree::Node;
use crate::{encoding, output, yaml};

/// Returns the text of a file in UTF-8 or UTF-16 with LF as its line end, or `None` if it has invalid bytes.
pub fn read_text(bytes: &[u8]) -> Option<String> {
    let decoded = encoding::decode(bytes);
    decoded.first_invalid.is_none().then(|| decoded.text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the documents of a YAML file, within the limits of a Compose project.
pub fn read_yaml(name: &str, content: String) -> Result<Vec<Node>, Problem> {
    yaml::parse(&mut Reader::new(&MemoryFiles::new(), "/"), &Text { name: name.into(), content })
}

/// Returns a mapping of [`read_yaml`] as YAML. Variables have not been substituted in it, so each `$` stays as it is.
pub fn write_yaml(mapping: &Node) -> String {
    output::yaml(mapping).replace("$$", "$")
}
