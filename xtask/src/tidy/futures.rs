//! Checks that a public async function returns a boxed future if other crates await it. An unboxed future, with all
//! futures inside it, is compiled again in every crate that awaits it.

/// Returns the faults of one file.
pub(super) fn unboxed(path: &str, text: &str) -> Vec<String> {
    let awaited = ["crates/host/", "crates/swarm/", "crates/faces/server/"];
    if !awaited.iter().any(|folder| path.starts_with(folder)) || !path.contains("/src/") {
        return Vec::new();
    }
    let mut faults = Vec::new();
    let mut boxed = false;
    for (number, line) in text.lines().enumerate() {
        let line = line.trim_start();
        if let Some(signature) = line.strip_prefix("pub async fn ") {
            let name = signature.split(['(', '<']).next().unwrap_or_default();
            let signature = text.lines().skip(number).take_while(|l| !l.trim_end().ends_with('{')).chain([line]);
            // A generic function is compiled in its caller's crate in any case.
            let is_generic = line.contains(&format!("{name}<")) || signature.into_iter().any(|l| l.contains("impl "));
            if !boxed && !is_generic {
                faults.push(format!("{path}:{}: put #[boxed] above {name}: it is awaited in other crates", number + 1));
            }
        }
        // Other attributes may stand between `#[boxed]` and the function.
        boxed = line == "#[boxed]" || boxed && line.starts_with("#[");
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::unboxed;

    #[test]
    fn public_async_functions_are_boxed_unless_they_have_type_parameters() {
        let path = "crates/host/engine/src/x.rs";
        let count = |text: &str| unboxed(path, text).len();
        assert_eq!(count("impl X {\n    pub async fn start(&self) {\n"), 1);
        assert_eq!(count("    #[boxed]\n    #[must_use]\n    pub async fn start(&self) {\n"), 0);
        assert_eq!(count("pub async fn by<F: Future>(work: F) {\npub(crate) async fn other() {\n"), 0);
        assert_eq!(count("pub async fn remove(\n    &self,\n    in_use: impl Fn(&str),\n) {\n"), 0);
        assert_eq!(unboxed("crates/faces/skep/src/x.rs", "pub async fn start() {\n").len(), 0);
    }
}
