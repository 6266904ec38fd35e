//! The subset of JSONPath for the `additionalPrinterColumns` of a `CustomResourceDefinition`: `.name`, `['name']`,
//! `[0]`, `[-1:]`, `[*]` and `[?(@.a=="b")]`.

use serde_json::Value;

/// Returns the first value at the path. A path that cannot be read leads to none.
pub fn first<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    let mut found = vec![object];
    let mut rest = path.trim();
    while !rest.is_empty() {
        if let Some(inside) = rest.strip_prefix('[') {
            let selector;
            (selector, rest) = inside.split_once(']')?;
            found = found.into_iter().flat_map(|value| select(value, selector)).collect();
        } else {
            let name;
            (name, rest) = split_name(rest.strip_prefix('.')?);
            if !name.is_empty() {
                found = found.into_iter().filter_map(|value| value.get(&name)).collect();
            }
        }
    }
    found.first().copied()
}

/// A dot after a backslash belongs to the name.
fn split_name(path: &str) -> (String, &str) {
    let mut separators = path.match_indices(['.', '[']).map(|(place, _)| place);
    let (name, rest) = path.split_at(separators.find(|place| !path[..*place].ends_with('\\')).unwrap_or(path.len()));
    (name.replace('\\', ""), rest)
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['\'', '"'])
}

fn select<'a>(value: &'a Value, selector: &str) -> Vec<&'a Value> {
    let Some(items) = value.as_array() else { return Vec::from_iter(value.get(unquoted(selector).replace('\\', ""))) };
    if let Some(test) = selector.strip_prefix("?(@").and_then(|test| test.strip_suffix(')')) {
        return items.iter().filter(|item| passes(item, test)).collect();
    }
    match selector.split(':').next().unwrap_or_default().parse::<isize>() {
        Ok(index @ 0..) => Vec::from_iter(items.get(index.unsigned_abs())),
        Ok(from_end) => Vec::from_iter(items.len().checked_add_signed(from_end).map(|index| &items[index])),
        Err(_) => items.iter().collect(),
    }
}

fn passes(item: &Value, test: &str) -> bool {
    let equals = |path: &str, literal: &str| {
        first(item, path).is_some_and(|found| {
            found == unquoted(literal) || literal.parse().is_ok_and(|value: Value| value == *found)
        })
    };
    match (test.split_once("=="), test.split_once("!=")) {
        (Some((path, literal)), _) => equals(path, literal),
        (_, Some((path, literal))) => !equals(path, literal),
        (None, None) => first(item, test).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::first;

    #[test]
    fn the_usual_paths_of_columns_are_followed() {
        let object = json!({"labels": {"a.b/c": 1}, "list": [{"type": "Old", "n": 2}, {"type": "Ready", "n": 3}]});
        for (path, expected) in [
            (r".labels.a\.b/c", Some(1)),
            (r".labels['a\.b/c']", Some(1)),
            (".list[*].n", Some(2)),
            (".list[-1:].n", Some(3)),
            (r#".list[?(@.type == "Ready")].n"#, Some(3)),
            (".list[?(@.n!=2)].n", Some(3)),
            (".list[-3].n", None),
            (".list[", None),
        ] {
            assert_eq!(first(&object, path).and_then(|found| found.as_i64()), expected, "{path}");
        }
    }
}
