//! Checks a custom object against the OpenAPI schema of its definition, with Kubernetes' messages.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;
use serde_json::{Map, Value};

use super::formats;
use super::prune::{below, member_schema};
use crate::status::Cause;

pub fn faults(schema: &Value, object: &Value) -> Vec<Cause> {
    let mut checker = Checker::default();
    checker.value(schema, object, "");
    checker.causes
}

/// Names the rules of a schema that [`faults`] does not check, each after the path of its field.
pub fn unchecked_rules(schema: &Value) -> Vec<String> {
    let mut found = Vec::new();
    let mut checker = Checker::default();
    let mut unseen = vec![(schema, String::new())];
    while let Some((schema, path)) = unseen.pop() {
        let mut rules = Vec::from_iter(
            items(&schema["x-kubernetes-validations"]).iter().map(|rule| format!("the CEL rule {}", rule["rule"])),
        );
        if formats::UNCHECKED.split(' ').any(|format| schema["format"] == format) {
            rules.push(format!("the format {}", schema["format"]));
        }
        if schema["pattern"].as_str().is_some_and(|pattern| checker.pattern(pattern).is_none()) {
            rules.push(format!("the pattern {}", schema["pattern"]));
        }
        found.extend(rules.iter().map(|rule| format!("{rule} at .{path}")));

        let properties = schema["properties"].as_object().into_iter().flatten();
        unseen.extend(properties.map(|(name, inner)| (inner, below(&path, name))));
        let single = ["items", "additionalProperties", "not"].into_iter().filter_map(|key| schema.get(key));
        let listed = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|key| items(&schema[key]));
        unseen.extend(single.chain(listed).map(|inner| (inner, path.clone())));
    }
    found
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[derive(Default)]
struct Checker<'a> {
    causes: Vec<Cause>,
    patterns: BTreeMap<&'a str, Option<Regex>>,
}

impl<'a> Checker<'a> {
    fn pattern(&mut self, text: &'a str) -> Option<&Regex> {
        self.patterns.entry(text).or_insert_with(|| formats::pattern(text)).as_ref()
    }

    fn invalid(&mut self, path: &str, value: &Value, demand: &str) {
        self.causes.push(Cause::invalid(path, value, &format!("{path} in body {demand}")));
    }

    fn fail(&mut self, reason: &'static str, path: &str, message: String) {
        self.causes.push(Cause { reason, field: path.to_owned(), message });
    }

    fn value(&mut self, schema: &'a Value, value: &Value, path: &str) {
        if value.is_null() && schema["nullable"] == true {
            return;
        }
        let found = type_of(value);
        let wanted = if schema["x-kubernetes-int-or-string"] == true {
            "integer,string"
        } else {
            schema["type"].as_str().unwrap_or(found)
        };
        if !wanted.contains(found) && (wanted, found) != ("number", "integer") {
            return self.invalid(path, &found.into(), &format!("must be of type {wanted}: {found:?}"));
        }
        let choices = items(&schema["enum"]);
        if !choices.is_empty() && !choices.contains(value) {
            let listed = Vec::from_iter(choices.iter().map(Value::to_string)).join(", ");
            self.fail(
                "FieldValueNotSupported",
                path,
                format!("Unsupported value: {value}: supported values: {listed}"),
            );
        }
        match value {
            Value::Number(_) => self.number(schema, value, path),
            Value::String(text) => self.text(schema, text, path),
            Value::Array(list) => self.list(schema, list, path),
            Value::Object(members) => self.object(schema, members, path),
            Value::Null | Value::Bool(_) => {}
        }
        self.combinations(schema, value, path);
    }

    fn number(&mut self, schema: &Value, value: &Value, path: &str) {
        /// Decimal fractions are not exact in binary.
        const TOLERANCE: f64 = 1e-9;
        let number = value.as_f64().unwrap_or_default();
        for (key, exclusive, side, sign) in
            [("minimum", "exclusiveMinimum", "greater", 1.0), ("maximum", "exclusiveMaximum", "less", -1.0)]
        {
            let Some(bound) = schema[key].as_f64() else { continue };
            let room = (number - bound) * sign;
            if schema[exclusive] == true && room <= 0.0 {
                self.invalid(path, value, &format!("should be {side} than {bound}"));
            } else if room < 0.0 {
                self.invalid(path, value, &format!("should be {side} than or equal to {bound}"));
            }
        }
        if let Some(factor) = schema["multipleOf"].as_f64()
            && (number / factor - (number / factor).round()).abs() > TOLERANCE
        {
            self.invalid(path, value, &format!("should be a multiple of {factor}"));
        }
        if schema["format"] == "int32" && !(f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&number) {
            self.invalid(path, value, "must be of type int32");
        }
    }

    /// `keyword` is the end of a pair such as `minItems` and `maxItems`.
    fn size(&mut self, schema: &Value, keyword: &str, size: usize, unit: &str, path: &str) {
        if let Some(least) = schema[format!("min{keyword}")].as_u64().filter(|least| *least > size as u64) {
            self.invalid(path, &size.into(), &format!("should have at least {least} {unit}"));
        }
        if let Some(most) = schema[format!("max{keyword}")].as_u64().filter(|most| *most < size as u64) {
            self.invalid(path, &size.into(), &format!("should have at most {most} {unit}"));
        }
    }

    fn text(&mut self, schema: &'a Value, text: &str, path: &str) {
        self.size(schema, "Length", text.chars().count(), "characters", path);
        if let Some(pattern) = schema["pattern"].as_str()
            && self.pattern(pattern).is_some_and(|regex| !regex.is_match(text))
        {
            self.invalid(path, &text.into(), &format!("should match '{pattern}'"));
        }
        if let Some(format) = schema["format"].as_str().filter(|format| !formats::has_format(text, format)) {
            self.invalid(path, &text.into(), &format!("must be of type {format}"));
        }
    }

    fn list(&mut self, schema: &'a Value, list: &[Value], path: &str) {
        self.size(schema, "Items", list.len(), "items", path);
        let mut seen = BTreeSet::new();
        for (index, item) in list.iter().enumerate() {
            let path = format!("{path}[{index}]");
            self.value(&schema["items"], item, &path);
            let keys = items(&schema["x-kubernetes-list-map-keys"]).iter().filter_map(Value::as_str);
            let identity = match schema["x-kubernetes-list-type"].as_str() {
                Some("set") => item.to_string(),
                Some("map") => Value::from_iter(keys.map(|key| (key, item[key].clone()))).to_string(),
                _ => continue,
            };
            if let Some(repeated) = seen.replace(identity) {
                self.fail("FieldValueDuplicate", &path, format!("Duplicate value: {repeated}"));
            }
        }
    }

    fn object(&mut self, schema: &'a Value, members: &Map<String, Value>, path: &str) {
        self.size(schema, "Properties", members.len(), "properties", path);
        let mut required = Vec::from_iter(items(&schema["required"]).iter().filter_map(Value::as_str));
        if schema["x-kubernetes-embedded-resource"] == true {
            required.extend(["apiVersion", "kind"]);
        }
        for missing in required.into_iter().filter(|name| !members.contains_key(*name)) {
            self.causes.push(Cause::required(&below(path, missing), ""));
        }
        for (name, member) in members {
            if let Some(inner) = member_schema(schema, name) {
                self.value(inner, member, &below(path, name));
            }
        }
    }

    fn combinations(&mut self, schema: &'a Value, value: &Value, path: &str) {
        items(&schema["allOf"]).iter().for_each(|inner| self.value(inner, value, path));
        let demands = [
            (items(&schema["anyOf"]), 1..=usize::MAX, "must validate at least one schema (anyOf)"),
            (items(&schema["oneOf"]), 1..=1, "must validate one and only one schema (oneOf)"),
            (schema.get("not").map_or(&[][..], std::slice::from_ref), 0..=0, "must not validate the schema (not)"),
        ];
        for (schemas, allowed, demand) in demands {
            let fitting = schemas.iter().filter(|inner| self.fits(inner, value)).count();
            if !schemas.is_empty() && !allowed.contains(&fitting) {
                self.invalid(path, &type_of(value).into(), demand);
            }
        }
    }

    fn fits(&mut self, schema: &'a Value, value: &Value) -> bool {
        let known = self.causes.len();
        self.value(schema, value, "");
        self.causes.split_off(known).is_empty()
    }
}
