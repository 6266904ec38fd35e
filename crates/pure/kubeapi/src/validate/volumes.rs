//! Validates the volumes in a pod's spec.

use super::field::{Field, unique};
use super::names;

pub(super) fn volume(volume: &Field<'_>) {
    volume.at("name").required().follows(names::dns_label);
    let sources = Vec::from_iter(volume.keys().into_iter().filter(|key| *key != "name"));
    volume.union(&sources.join(" "), "volume type");
    for (source, key) in [("configMap", "name"), ("secret", "secretName"), ("persistentVolumeClaim", "claimName")] {
        volume.present(source).iter().for_each(|source| _ = source.at(key).required());
    }
    let limit = volume.at("emptyDir.sizeLimit");
    limit.invalid_if(limit.text().starts_with('-'), "must be greater than or equal to 0");
    paths(volume);
    volume
        .present("configMap secret downwardAPI projected")
        .iter()
        .for_each(|source| source.at("defaultMode").within(0..=0o777));
    files(volume);

    let parts = volume.at("projected.sources").items();
    for part in &parts {
        part.present("configMap secret").iter().for_each(|source| _ = source.at("name").required());
        part.at("serviceAccountToken.expirationSeconds").within(600..=1 << 32);
    }
    unique(&Vec::from_iter(parts.iter().flat_map(files)), "path");
}

/// The sources that a PersistentVolume can have, too.
pub(super) fn paths(volume: &Field<'_>) {
    for source in volume.present("hostPath local") {
        source.at("path").required().follows(names::without_steps_up);
        source.at("type").one_of(&[
            "",
            "BlockDevice",
            "CharDevice",
            "Directory",
            "DirectoryOrCreate",
            "File",
            "FileOrCreate",
            "Socket",
        ]);
    }
    for nfs in volume.present("nfs") {
        nfs.at("server").required();
        nfs.at("path").invalid_if(!nfs.at("path").text().starts_with('/'), "must be an absolute path");
    }
}

/// Checks the files of a volume or of a part of a projected one, and returns those that are listed as items.
fn files<'a>(holder: &Field<'a>) -> Vec<Field<'a>> {
    let of_keys = [holder.at("configMap.items").items(), holder.at("secret.items").items()].concat();
    of_keys.iter().for_each(|file| _ = file.at("key").required());
    let of_fields = holder.at("downwardAPI.items").items();
    of_fields.iter().for_each(|file| file.union("fieldRef resourceFieldRef", "source"));
    let items = [of_keys, of_fields].concat();
    for file in items.iter().chain(&holder.present("serviceAccountToken")) {
        file.at("path").required().follows(names::file_path);
        file.at("mode").within(0..=0o777);
    }
    items
}
