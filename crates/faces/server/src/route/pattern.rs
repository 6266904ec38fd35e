//! The path patterns of API routes. `{id}` matches one path segment. `{*name}` matches one or more segments, as an
//! image's name needs, and may appear only once in a pattern.

/// Returns the parts of `path` that stand at the pattern's placeholders, or `None` if the path does not match.
pub(super) fn captures<'p>(mut pattern: &str, mut path: &'p str) -> Option<Vec<&'p str>> {
    let mut found = Vec::new();
    while let Some((literal, placeholder)) = pattern.split_once('{') {
        path = path.strip_prefix(literal)?;
        let (name, rest) = placeholder.split_once('}')?;
        let length = match name.starts_with('*') {
            true => path.strip_suffix(rest)?.len(),
            false => path.find('/').unwrap_or(path.len()),
        };
        if length == 0 {
            return None;
        }
        found.push(&path[..length]);
        (pattern, path) = (rest, &path[length..]);
    }
    (pattern == path).then_some(found)
}

/// Returns `path` with `value` at the pattern's first placeholder.
pub(super) fn with_first(pattern: &str, path: &str, value: &str) -> Option<String> {
    let start = pattern.find('{')?;
    let end = start + captures(pattern, path)?.first()?.len();
    Some(format!("{}{value}{}", &path[..start], &path[end..]))
}

/// Number of literal characters. If several patterns match a path, the one with the most wins.
pub(super) fn precision(pattern: &str) -> usize {
    pattern.split('{').map(|part| part.split_once('}').map_or(part, |(_, literal)| literal).len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_takes_one_segment_and_a_starred_one_several() {
        assert_eq!(captures("/info", "/info"), Some(vec![]));
        assert_eq!(captures("/containers/{id}/{alias}", "/containers/a/b"), Some(vec!["a", "b"]));
        assert_eq!(captures("/images/{*name}/json", "/images/a/json/json"), Some(vec!["a/json"]));
        assert_eq!(captures("/images/{*name}", "/images/a/b:1"), Some(vec!["a/b:1"]));
        for path in ["/exec/a/b/json", "/exec//json", "/exec/a/json/", "/exec/a/jsonx", "/exec/a", "/exec"] {
            assert_eq!(captures("/exec/{id}/json", path), None, "{path}");
        }
        assert_eq!(captures("/images/{*name}/json", "/images/json"), None);
    }

    #[test]
    fn only_the_first_placeholder_is_replaced() {
        assert_eq!(with_first("/a/{id}/{b}", "/a/a/a", "12").as_deref(), Some("/a/12/a"));
        assert_eq!(with_first("/a", "/a", "12"), None);
    }
}
