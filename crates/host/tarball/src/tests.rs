//! Tests of reading tars that this crate's writer and GNU tar have made, both complete and truncated.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::process::Command;

use proptest::prelude::*;
use rustix::fs::Timespec;
use tar::EntryType;

use super::member::*;
use super::*;

fn written(members: &[Member]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes);
    members.iter().for_each(|member| writer.append(member, io::repeat(b'x')).unwrap());
    writer.finish().unwrap();
    bytes
}

fn listed(tar: &[u8]) -> io::Result<Vec<Member>> {
    let mut reader = Reader::new(tar);
    std::iter::from_fn(|| reader.next_member().transpose()).collect()
}

fn members() -> impl Strategy<Value = Member> {
    let text = || prop::collection::vec(prop::sample::select(b"a./\n \\\xff".as_slice()), 1..130);
    let value = prop::collection::vec(any::<u8>(), 0..1100);
    let xattrs = prop::collection::btree_map("user\\.(a|=|%|25|3D| |ü){1,6}", value, 0..3);
    (text(), text(), 0..u32::MAX, any::<i64>(), 0..1100_u64, xattrs).prop_map(
        |(name, target, uid, tv_sec, size, xattrs)| {
            let modified = Timespec { tv_sec, tv_nsec: 0 };
            let member = Member { uid, modified, xattrs, ..Member::new(EntryType::Regular, name) };
            if size.is_multiple_of(2) {
                Member { size, ..member }
            } else {
                Member { kind: EntryType::Symlink, target, ..member }
            }
        },
    )
}

proptest! {
    #[test]
    fn members_are_read_as_they_were_written(members in prop::collection::vec(members(), 0..4)) {
        prop_assert_eq!(listed(&written(&members))?, members);
    }

    #[test]
    fn no_map_of_a_sparse_file_makes_the_reader_panic(
        records in prop::collection::vec(
            ("GNU\\.sparse\\.(major|size|map|offset|numbytes)", "(0|1|9|18446744073709551615)(,[019]){0,3}"),
            0..6,
        ),
        content in "((0|1|2|512|18446744073709551615)\n){0,6}",
    ) {
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_bytes())))?;
        let mut header = tar::Header::new_ustar();
        header.set_size(BLOCK_BYTES as u64);
        tar.append_data(&mut header, "file", format!("{content:\0<BLOCK_BYTES$}").as_bytes())?;
        let tar = tar.into_inner()?;
        let mut reader = Reader::new(&tar[..]);
        if let Ok(Some(member)) = reader.next_member() {
            let file = tempfile::tempfile()?;
            let is_extracted = reader.extract(file.try_clone()?).is_ok();
            prop_assert!(!is_extracted || file.metadata()?.len() == member.size);
        }
    }
}

#[test]
fn a_tar_may_end_anywhere_after_the_content_of_a_member_but_not_before() {
    let member = Member { size: 10, ..Member::new(EntryType::Regular, vec![b'n'; 200]) };
    let tar = written(std::slice::from_ref(&member));
    let content_end = 3 * BLOCK_BYTES + 10;
    for length in 1..content_end {
        assert_eq!(listed(&tar[..length]).unwrap_err().kind(), io::ErrorKind::UnexpectedEof, "{length}");
    }
    for length in content_end..=tar.len() {
        assert_eq!(listed(&tar[..length]).unwrap(), std::slice::from_ref(&member), "{length}");
    }
}

#[test]
fn sparse_files_of_gnu_tar_are_read_in_every_format() {
    let folder = tempfile::tempdir().unwrap();
    let name = "long\n".repeat(30);
    let original = File::create(folder.path().join(&name)).unwrap();
    // The map needs several blocks in each format.
    (1..60).for_each(|index| original.write_all_at(b"data", index * 100_000).unwrap());
    original.set_len(8 << 20).unwrap();
    fs::write(folder.path().join("next"), "").unwrap();
    for format in ["-Hgnu", "-Hposix --sparse-version=0.0", "-Hposix --sparse-version=0.1", "-Hposix"] {
        let mut command = Command::new("tar");
        let tar = command.current_dir(&folder).args(format.split(' ')).args(["-Sc", &name, "next"]).output().unwrap();
        assert!(tar.status.success() && tar.stdout.len() < 1 << 20, "{format}");

        let mut reader = Reader::new(&tar.stdout[..]);
        assert_eq!(reader.next_member().unwrap().unwrap().name, name.as_bytes(), "{format}");
        let copy = folder.path().join("copy");
        reader.extract(File::create(&copy).unwrap()).unwrap();
        assert!(fs::read(&copy).unwrap() == fs::read(folder.path().join(&name)).unwrap(), "{format}");
        assert!(fs::metadata(&copy).unwrap().blocks() * 512 < 1 << 20, "{format}");
        assert_eq!(reader.next_member().unwrap().unwrap().name, b"next", "{format}");

        let mut reader = Reader::new(&tar.stdout[..]);
        reader.next_member().unwrap();
        let mut content = Vec::new();
        reader.read_to_end(&mut content).unwrap();
        assert!(content == fs::read(&copy).unwrap(), "{format}");
    }
}
