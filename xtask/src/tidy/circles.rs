//! Finds modules that use each other in a circle, at every depth of a crate.
//!
//! Only sibling modules are compared, and each sibling includes its submodules. A module and its own submodules may use
//! each other, because they are one unit in several files. An import counts as a use of the module that defines the
//! imported name. The import also counts as a use of each module that re-exports the name on the way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

/// A path such as `engine::start`, by its segments. The crate's root is the empty path.
type Segments<'a> = Vec<&'a str>;
/// Modules, each with the siblings that it uses.
type Uses<'a> = BTreeMap<Segments<'a>, BTreeSet<Segments<'a>>>;

/// Limit for a chain of imports of one name. `use foo::foo;` would otherwise be followed for ever.
const MAX_IMPORTS: usize = 8;

/// Returns a fault for each circle. `files` has the code without comments and tests, by path below `src`.
pub(super) fn find(files: &BTreeMap<PathBuf, String>) -> Vec<String> {
    let uses = Crate::read(files).uses();
    let mut reported = BTreeSet::new();
    let mut faults = Vec::new();
    for module in uses.keys() {
        if let Some(circle) = shortest_circle(&uses, module)
            && !circle.iter().any(|module| reported.contains(module))
        {
            let names: Vec<String> = circle.iter().map(|module| module.join("::")).collect();
            faults.push(format!("modules use each other in a circle: {}", names.join(" -> ")));
            reported.extend(circle);
        }
    }
    faults
}

/// Returns a way that starts and ends with `start`.
fn shortest_circle<'a>(uses: &Uses<'a>, start: &Segments<'a>) -> Option<Vec<Segments<'a>>> {
    let mut ways = VecDeque::from([vec![start.clone()]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        for next in uses.get(way.last()?).into_iter().flatten() {
            let longer = [way.as_slice(), std::slice::from_ref(next)].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

#[derive(Default)]
struct Module<'a> {
    /// Every path in the module's code, as it is written.
    paths: Vec<Segments<'a>>,
    /// The paths of `use` statements, by the name that they bring into scope.
    imports: BTreeMap<&'a str, Segments<'a>>,
}

struct Crate<'a>(BTreeMap<Segments<'a>, Module<'a>>);

impl<'a> Crate<'a> {
    fn read(files: &'a BTreeMap<PathBuf, String>) -> Self {
        let mut modules: BTreeMap<Segments<'a>, Module<'a>> = BTreeMap::new();
        for (file, text) in files {
            modules.entry(module_of(file)).or_default().read(text);
        }
        Self(modules)
    }

    fn uses(&self) -> Uses<'a> {
        let mut uses = Uses::new();
        for (user, module) in &self.0 {
            for used in module.paths.iter().flat_map(|path| self.resolve(user, path, MAX_IMPORTS)) {
                // There is no difference if one of the two contains the other.
                if let Some(depth) = user.iter().zip(&used).position(|(own, other)| own != other) {
                    uses.entry(user[..=depth].to_vec()).or_default().insert(used[..=depth].to_vec());
                }
            }
        }
        uses
    }

    /// Returns the modules that `path` leads to from the module `from`: those that re-export the name, and the one that
    /// defines it. Modules of other crates are left out.
    fn resolve(&self, from: &[&'a str], path: &[&'a str], imports_left: usize) -> Vec<Segments<'a>> {
        let mut current = from.to_vec();
        for (position, &name) in path.iter().enumerate() {
            let child = [current.as_slice(), &[name]].concat();
            let import = self.0.get(&current).and_then(|module| module.imports.get(name));
            match (name, import) {
                ("crate", _) => current.clear(),
                ("super", _) => _ = current.pop(),
                ("self", _) => {}
                _ if self.0.contains_key(&child) => current = child,
                (_, Some(import)) if imports_left > 0 => {
                    let whole = [import.as_slice(), &path[position + 1..]].concat();
                    let mut modules = self.resolve(&current, &whole, imports_left - 1);
                    modules.push(current);
                    return modules;
                }
                // The name is defined here, or is that of another crate.
                _ => break,
            }
        }
        vec![current]
    }
}

fn module_of(file: &Path) -> Segments<'_> {
    let mut segments: Segments<'_> =
        file.iter().filter_map(|name| name.to_str()).map(|name| name.trim_end_matches(".rs")).collect();
    if matches!(segments[..], ["lib" | "main"] | [.., "mod"]) {
        segments.pop();
    }
    segments
}

impl<'a> Module<'a> {
    fn read(&mut self, text: &'a str) {
        let tokens = tokens(text);
        let mut rest = tokens.as_slice();
        loop {
            match rest {
                [] => return,
                ["use", tree @ ..] => rest = self.read_tree(tree, Vec::new(), true),
                [name, "::", ..] if is_name(name) => rest = self.read_tree(rest, Vec::new(), false),
                [_, others @ ..] => rest = others,
            }
        }
    }

    /// Reads a path such as `a::b` or `a::{b as c, d::e}` that continues `path`. Returns the tokens after it.
    fn read_tree<'t>(&mut self, mut tokens: &'t [&'a str], mut path: Segments<'a>, is_import: bool) -> &'t [&'a str] {
        while let [name, "::", rest @ ..] = tokens
            && is_name(name)
        {
            path.push(name);
            tokens = rest;
        }
        if is_import && tokens.first() == Some(&"{") {
            while let ["{" | ",", rest @ ..] = tokens {
                tokens = self.read_tree(rest, path.clone(), true);
            }
            return tokens.strip_prefix(&["}"]).unwrap_or(tokens);
        }
        let (last, alias, rest) = match tokens {
            [last, "as", alias, rest @ ..] if is_import => (*last, Some(*alias), rest),
            [last, rest @ ..] if is_name(last) || *last == "*" => (*last, None, rest),
            // A comma before a closing brace, or the generic arguments in `a::b::<T>`.
            _ if is_import => return tokens,
            _ => ("self", None, tokens),
        };
        path.extend(Some(last).filter(|last| *last != "self"));
        if is_import && let Some(name) = alias.or(path.last().copied()) {
            self.imports.insert(name, path.clone());
        }
        self.paths.push(path);
        rest
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(is_in_name)
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Splits code into names, `::` and single other characters.
fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            _ if is_in_name(first) => rest.find(|letter| !is_in_name(letter)).unwrap_or(rest.len()),
            _ if rest.starts_with("::") => 2,
            _ => first.len_utf8(),
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::modules::code;

    fn circles(files: &[(&str, &str)]) -> Vec<String> {
        let files = files.iter().map(|(path, text)| (PathBuf::from(path), code(text))).collect();
        find(&files).iter().map(|fault| fault.replace("modules use each other in a circle: ", "")).collect()
    }

    #[test]
    fn a_circle_between_top_level_modules_is_a_fault() {
        let files = [
            ("lib.rs", "mod a;\npub mod b;\nmod c;\npub use c::Item;\n"),
            ("a.rs", "use crate::b::{X, Y};"),
            ("b/mod.rs", "// crate::a is a comment\n"),
            ("b/deep.rs", "use crate::{Error, Item};"),
            ("c.rs", "fn f() { crate::a::g::<u8>() }\n#[cfg(test)]\nmod tests {\n use crate::b;\n}"),
        ];
        assert_eq!(circles(&files), ["a -> b -> c -> a"]);
        assert_eq!(circles(&files[..4]), [""; 0]);
    }

    #[test]
    fn a_circle_is_found_at_any_depth_however_its_paths_are_written() {
        for way_back in [
            "use super::x::X;",
            "use super::{self, x::{X, Y},};",
            "use super::x::*;",
            "use crate::a::b::x;",
            "use crate::a;\nfn f(_: a::b::x::X) {}",
            "use super::super::b::x::X as Z;",
            "use super::Renamed;",
            "use crate::Exported;",
        ] {
            let files = [
                ("main.rs", "pub use a::b::Renamed as Exported;"),
                ("a.rs", ""),
                ("a/b.rs", "pub use self::x::{X as Renamed};"),
                ("a/b/x.rs", "use super::y::Y;"),
                ("a/b/y.rs", way_back),
            ];
            assert_eq!(circles(&files), ["a::b::x -> a::b::y -> a::b::x"], "{way_back}");
        }
    }

    #[test]
    fn a_module_and_its_submodules_may_use_each_other() {
        let files = [
            ("lib.rs", ""),
            ("a/mod.rs", "use self::x::X;\nuse y::Y;\npub struct Shared;"),
            ("a/x.rs", "use super::{Shared, Y};"),
            ("a/y.rs", "use super::Shared;\nuse x::x;\nfn f() { x::of_another_crate() }"),
        ];
        assert_eq!(circles(&files), [""; 0]);
    }
}
