//! Validates a `CustomResourceDefinition`.

use super::field::{Field, unique};
use super::names;
use crate::custom;

const MAX_VERSIONS: usize = 32;
const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

pub(super) fn definition(root: &Field<'_>) {
    let spec = root.at("spec");
    let (group, plural) = (spec.at("group"), spec.at("names.plural"));
    group.required().follows(names::subdomain);
    group.invalid_if(group.is_set() && !group.text().contains('.'), "should be a domain with at least one dot");
    plural.required().follows(names::service_name);
    spec.at("names.singular").follows(names::service_name);
    spec.present("names.shortNames names.categories").iter().for_each(|list| list.all_follow(names::service_name));
    for kind in [spec.at("names.kind"), spec.at("names.listKind")] {
        kind.check_text(&kind.text().to_lowercase(), names::service_name);
    }
    let name = root.at("metadata.name");
    name.invalid_if(
        name.text() != format!("{}.{}", plural.text(), group.text()),
        r#"must be spec.names.plural+"."+spec.group"#,
    );
    spec.at("scope").required().one_of(&["Cluster", "Namespaced"]);
    spec.present("scope names.kind").iter().for_each(Field::immutable);
    spec.at("conversion.strategy").one_of(&["None", "Webhook"]);

    let listed = spec.at("versions");
    let versions = listed.items();
    listed.forbidden_if(versions.len() > MAX_VERSIONS, &format!("must have at most {MAX_VERSIONS} items"));
    let stored = versions.iter().filter(|version| version.value["storage"] == true).count();
    listed.invalid_if(stored != 1, "must have exactly one version marked as storage version");
    unique(&versions, "name");
    versions.iter().for_each(version);
}

fn version(version: &Field<'_>) {
    version.at("name").required().follows(names::service_name);
    let root = version.at("schema.openAPIV3Schema");
    if root.required().is_set() {
        root.at("type").one_of(&["object"]);
        schema(&root);
    }
    for column in version.at("additionalPrinterColumns").items() {
        column.at("name").required();
        column.at("type").required().one_of(&["boolean", "date", "integer", "number", "string"]);
        path_below(&column.at("jsonPath"), ".");
    }
    version.at("selectableFields").items().iter().for_each(|field| path_below(&field.at("jsonPath"), "."));
    for scale in version.present("subresources.scale") {
        path_below(&scale.at("specReplicasPath"), ".spec.");
        path_below(&scale.at("statusReplicasPath"), ".status.");
    }
}

fn path_below(path: &Field<'_>, prefix: &str) {
    const MAX_LENGTH: usize = 256;
    let is_valid = path.text().starts_with(prefix) && path.text().len() <= MAX_LENGTH;
    path.invalid_if(!is_valid, &format!("must begin with {prefix:?} and have at most {MAX_LENGTH} characters"));
}

/// Checks that a schema is structural: pruning needs the type of every field.
fn schema(given: &Field<'_>) {
    let is_untyped = ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-int-or-string"]
        .iter()
        .any(|key| given.value[key] == true);
    let value_type = given.at("type");
    value_type.required_if(!value_type.is_set() && !is_untyped, "must not be empty");
    if value_type.is_set() {
        value_type.one_of(&TYPES);
    }
    for keyword in given.present("$ref additionalItems definitions dependencies patternProperties") {
        keyword.forbidden_if(true, "is not supported");
    }
    given.at("uniqueItems").forbidden_if(given.value["uniqueItems"] == true, "use x-kubernetes-list-type: set");
    given
        .at("items")
        .required_if(value_type.text() == "array" && !given.value["items"].is_object(), "must be specified");
    for default in given.present("default") {
        let mut value = default.value.clone();
        custom::add_defaults(given.value, &mut value);
        default.invalid_if(!custom::faults(given.value, &value).is_empty(), "must be valid by the field's own schema");
    }
    let properties = given.at("properties");
    properties.keys().into_iter().for_each(|name| schema(&properties.entry(name)));
    given.present("items additionalProperties").iter().filter(|inner| inner.value.is_object()).for_each(schema);
}
