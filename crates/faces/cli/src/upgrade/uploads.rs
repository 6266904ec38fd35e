//! Tells the owner, before an upgrade from release 0.4.0, which further data will be uploaded to the backup target.

use skep_model::monitoring::overview::{BackupStatus, DataKind, ProtectionLevel, TargetRow, VolumeRow};
use skep_model::size::format_bytes;

use crate::api::Api;

/// The first state format in which a target means daily backups of every named volume.
const FORMAT_OF_DAILY_BACKUPS: u8 = 5;

/// Returns no sentence if the swarm has that format already, or no target.
pub(super) async fn describe(api: &Api, state_format: u8) -> anyhow::Result<Vec<String>> {
    if state_format >= FORMAT_OF_DAILY_BACKUPS {
        return Ok(Vec::new());
    }
    let Ok(target) = api.get::<TargetRow>("/skep/backup-target").await else { return Ok(Vec::new()) };
    let (status, volumes): (BackupStatus, Vec<VolumeRow>) =
        tokio::try_join!(api.get("/skep/backup-status"), api.get("/skep/volumes"))?;
    Ok(sentences(&target, &status, &volumes))
}

fn sentences(target: &TargetRow, status: &BackupStatus, volumes: &[VolumeRow]) -> Vec<String> {
    let unprotected = status.data.iter().filter(|row| row.protection == ProtectionLevel::Unprotected);
    let names = Vec::from_iter(unprotected.filter_map(|row| {
        let volume = volumes.iter().find(|volume| volume.name == row.name);
        // An anonymous volume is listed as SERVICE:PATH.
        let is_named_volume = row.kind == DataKind::Volume && !row.name.contains(':');
        match volume.and_then(|volume| volume.bytes).filter(|_| row.kind != DataKind::Folder) {
            Some(bytes) => Some(format!("{} ({})", row.name, format_bytes(bytes))),
            None => (volume.is_some() || is_named_volume).then(|| row.name.clone()),
        }
    }));
    if names.is_empty() {
        return Vec::new();
    }
    vec![
        format!(
            "From release 0.5 on, every named volume on a host's own disk is backed up, daily unless it has a schedule. \
             So these are uploaded to {}, too: {}.",
            target.url,
            names.join(", ")
        ),
        "`skep backup policy VOLUME --schedule off` leaves a volume out.".to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use skep_model::monitoring::overview::DataRow;

    use super::*;

    #[test]
    fn only_named_volumes_without_backups_are_listed() {
        let row = |name: &str, kind, protection| DataRow { name: name.into(), kind, protection, ..DataRow::default() };
        let data = vec![
            row("db", DataKind::Volume, ProtectionLevel::Unprotected),
            row("wiki_files", DataKind::Volume, ProtectionLevel::Unprotected),
            row("web:/tmp", DataKind::Volume, ProtectionLevel::Unprotected),
            row("/srv/media", DataKind::Folder, ProtectionLevel::Unprotected),
            row("cache", DataKind::Volume, ProtectionLevel::Off),
            row("saved", DataKind::Volume, ProtectionLevel::Protected),
        ];
        let volumes = [VolumeRow { name: "db".into(), bytes: Some(0), ..VolumeRow::default() }];
        let said = sentences(&TargetRow::default(), &BackupStatus { data, ..BackupStatus::default() }, &volumes);
        assert!(said[0].ends_with(&format!("too: db ({}), wiki_files.", format_bytes(0))), "{said:?}");
    }
}
