//! The inline build cache: records of build steps that are embedded in an image's config. `--cache-to` exports the
//! cache in this form, and `--cache-from` reads it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_image::DiffId;

use super::Record;

/// Member of an image config that has the records, by cache key.
const MEMBER: &str = "skep.cache.v1";

/// Adds to an image config those records whose layers the image has.
pub(crate) fn embed<'a>(image: &mut Value, records: impl Iterator<Item = (&'a String, &'a Record)>) {
    let layers = image["rootfs"]["diff_ids"].as_array().cloned().unwrap_or_default();
    let own = records.filter(|(_, record)| layers.contains(&json!(record.layer)));
    image[MEMBER] = own.map(|(key, record)| (key, json!(record))).collect();
}

/// Returns the records in an image config. A record counts only if its layer is among the image's `layers`, so that an
/// image cannot bring the layers of other images on this host into a build.
pub(crate) fn extract(image: &Value, layers: &[DiffId]) -> serde_json::Result<BTreeMap<String, Record>> {
    let records: Option<BTreeMap<String, Record>> = serde_json::from_value(image[MEMBER].clone())?;
    Ok(records.into_iter().flatten().filter(|(_, record)| layers.contains(&record.layer)).collect())
}

#[cfg(test)]
mod tests {
    use skep_image::Digest;
    use skep_model::Timestamp;

    use super::*;

    fn records() -> BTreeMap<String, Record> {
        let record = |key: &str| Record {
            key: key.to_owned(),
            layer: Digest::of(key.as_bytes()),
            created: Timestamp::from_secs(5),
            is_private: false,
        };
        ["own", "other"].map(|key| (key.to_owned(), record(key))).into()
    }

    #[test]
    fn an_image_carries_the_records_of_its_own_layers_only() {
        let records = records();
        let mut image = json!({ "rootfs": { "diff_ids": [records["own"].layer] } });
        embed(&mut image, records.iter());
        let all_layers: Vec<_> = records.values().map(|record| record.layer.clone()).collect();
        assert_eq!(extract(&image, &all_layers).unwrap().into_values().collect::<Vec<_>>(), [records["own"].clone()]);
    }

    #[test]
    fn an_imported_cache_cannot_name_the_layer_of_another_image() {
        let records = records();
        let image = json!({ "skep.cache.v1": records });
        let imported = extract(&image, &[records["own"].layer.clone()]).unwrap();
        assert_eq!(imported.into_keys().collect::<Vec<_>>(), ["own"]);
    }

    #[test]
    fn an_image_without_records_is_an_empty_cache_and_one_with_broken_records_an_error() {
        assert!(extract(&json!({}), &[]).unwrap().is_empty());
        assert!(extract(&json!({ "skep.cache.v1": { "key": 1 } }), &[]).is_err());
    }
}
