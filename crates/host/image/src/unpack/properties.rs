//! Property test: random archives, with links in all directions and damaged bytes, never change anything outside the
//! layer.

use proptest::prelude::*;
use tar::{EntryType, Header};

const PATH: &str = r"/?((a|b|\.\.|\.|outside|\.wh\.a|\.wh\.\.\.|\.wh\.\.wh\.\.opq)/?){1,3}";

fn entries() -> impl Strategy<Value = Vec<u8>> {
    let kinds = prop::sample::select(b"000122556xgLKS".as_slice());
    let size = prop::option::weighted(0.05, any::<u64>());
    (kinds, PATH, PATH, "([0-9]{1,2} (path|size|mtime|uid)=-?[0-9a./]{0,20}\n)?", size).prop_map(
        |(kind, name, target, data, size)| {
            let mut header = Header::new_gnu();
            header.set_entry_type(EntryType::new(kind));
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
            header.set_mode(0o755);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(size.unwrap_or(data.len() as u64));
            header.set_cksum();
            let mut bytes = [header.as_bytes(), data.as_bytes()].concat();
            bytes.resize(bytes.len().next_multiple_of(512), 0);
            bytes
        },
    )
}

proptest! {
    #[test]
    fn a_parsed_archive_stays_inside_its_layer(entries in prop::collection::vec(entries(), 1..6), cut in 0..9000_usize) {
        let folder = tempfile::tempdir()?;
        let (root, outside) = (folder.path().join("root"), folder.path().join("outside"));
        std::fs::create_dir(&root)?;
        std::fs::write(&outside, "kept")?;
        let tar = entries.concat();
        let _ = super::unpack(&tar[..cut.min(tar.len())], &root);
        prop_assert_eq!(std::fs::read_dir(folder.path())?.count(), 2);
        prop_assert_eq!(std::os::unix::fs::MetadataExt::nlink(&outside.metadata()?), 1);
        prop_assert_eq!(std::fs::read_to_string(outside)?, "kept");
    }
}
