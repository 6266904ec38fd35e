//! Resolves the `user[:group]` of a container's process to numeric ids, from the container's own `/etc/passwd` and
//! `/etc/group` (moby `user.GetExecUser`).

use std::collections::BTreeSet;

use crate::error::{EngineError, Result};

/// Docker's limit. To the kernel, the highest 32-bit id means "no change", which would leave the process root.
const MAX_ID: u32 = i32::MAX.cast_unsigned();
/// The kernel's limit.
const MAX_GROUPS: usize = 65_536;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvedUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The primary group, the user's groups in /etc/group, and the requested ones.
    pub(crate) additional_gids: Vec<u32>,
    pub(crate) home: String,
}

/// `passwd` and `group` are the contents of the container's files; empty if there are none.
pub(crate) fn resolve(user: &str, extra_groups: &[String], passwd: &str, group: &str) -> Result<ResolvedUser> {
    let (name, group_name) = match user.split_once(':') {
        Some((name, group_name)) => (name, group_name),
        None => (user, ""),
    };
    let name = if name.is_empty() { "0" } else { name };
    let number = as_id(name)?;
    let is_meant = |entry: &PasswdEntry<'_>| number.map_or(entry.name == name, |uid| entry.uid == uid);
    let entry = passwd.lines().filter_map(parse_passwd).find(is_meant);
    let mut resolved = ResolvedUser { home: "/".to_owned(), ..ResolvedUser::default() };
    match (&entry, number) {
        (Some(entry), _) => {
            resolved.uid = entry.uid;
            resolved.gid = entry.gid;
            if !entry.home.is_empty() {
                entry.home.clone_into(&mut resolved.home);
            }
        }
        (None, Some(uid)) => {
            resolved.uid = uid;
            if uid == 0 {
                "/root".clone_into(&mut resolved.home);
            }
        }
        (None, None) => return Err(unknown("user", name)),
    }
    if !group_name.is_empty() {
        resolved.gid = find_group(group_name, group)?;
    } else if let Some(entry) = &entry {
        for candidate in group.lines().filter_map(parse_group) {
            if candidate.members.split(',').any(|m| m == entry.name) {
                resolved.additional_gids.push(candidate.gid);
            }
        }
    }
    for extra in extra_groups {
        resolved.additional_gids.push(find_group(extra, group)?);
    }
    // Includes the primary group. Otherwise a process could drop a group that denies it something (CVE-2022-36109).
    resolved.additional_gids.insert(0, resolved.gid);
    let mut seen = BTreeSet::new();
    resolved.additional_gids.retain(|gid| seen.insert(*gid));
    if resolved.uid > MAX_ID || resolved.additional_gids.iter().any(|gid| *gid > MAX_ID) {
        return Err(out_of_range());
    }
    if resolved.additional_gids.len() > MAX_GROUPS {
        return Err(EngineError::Invalid(format!("the user {name} has more than {MAX_GROUPS} groups")));
    }
    Ok(resolved)
}

/// A number is always an id. Otherwise the image could give that name to root.
fn as_id(text: &str) -> Result<Option<u32>> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| out_of_range())
}

fn out_of_range() -> EngineError {
    EngineError::Invalid(format!("uids and gids must be in range 0-{MAX_ID}"))
}

fn unknown(kind: &str, name: &str) -> EngineError {
    EngineError::Invalid(format!(
        "unable to find {kind} {name}: no matching entries in {} file",
        if kind == "user" { "passwd" } else { "group" }
    ))
}

fn find_group(name: &str, group: &str) -> Result<u32> {
    let named = || group.lines().filter_map(parse_group).find(|entry| entry.name == name).map(|entry| entry.gid);
    as_id(name)?.or_else(named).ok_or_else(|| unknown("group", name))
}

struct PasswdEntry<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

fn parse_passwd(line: &str) -> Option<PasswdEntry<'_>> {
    let mut fields = line.trim().split(':');
    let name = fields.next()?;
    let uid = fields.nth(1)?.parse().ok()?;
    let gid = fields.next()?.parse().ok()?;
    Some(PasswdEntry { name, uid, gid, home: fields.nth(1).unwrap_or("") })
}

struct GroupEntry<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

fn parse_group(line: &str) -> Option<GroupEntry<'_>> {
    let mut fields = line.trim().split(':');
    let name = fields.next()?;
    let gid = fields.nth(1)?.parse().ok()?;
    Some(GroupEntry { name, gid, members: fields.next().unwrap_or("") })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nbee:x:1000:1001:Bee:/home/bee:/bin/sh\n";
    const GROUP: &str = "root:x:0:\nbees:x:1001:\nhive:x:1002:root,bee\nwax:x:7:\n";

    fn check(user: &str, uid: u32, gid: u32, gids: &[u32], home: &str) {
        let got = resolve(user, &[], PASSWD, GROUP).unwrap();
        assert_eq!(
            (got.uid, got.gid, got.additional_gids.as_slice(), got.home.as_str()),
            (uid, gid, gids, home),
            "{user}"
        );
    }

    #[test]
    fn no_image_turns_a_number_into_root() {
        let passwd = "1000:x:0:0::/:/bin/sh\n+1000:x:0:0::/:/bin/sh\nhuge:x:4294967295:1::/:/bin/sh\n";
        for user in ["1000:1000", "+1000:1000"] {
            let found = resolve(user, &[], passwd, "1000:x:0:\n").unwrap();
            assert_eq!((found.uid, found.gid), (1000, 1000));
        }
        for user in ["4294967295", "2147483648", "4294967296", "-1", "huge", "1:4294967295"] {
            let error = resolve(user, &[], passwd, "").unwrap_err().to_string();
            assert_eq!(error, "uids and gids must be in range 0-2147483647", "{user}");
        }
        let groups = String::from_iter((0..=MAX_GROUPS).map(|gid| format!("g:x:{gid}:bee\n")));
        assert!(resolve("bee", &[], PASSWD, &groups).unwrap_err().to_string().contains("more than 65536 groups"));
    }

    #[test]
    fn users_are_found_by_name_and_number_with_their_groups() {
        check("", 0, 0, &[0, 1002], "/root");
        check("bee", 1000, 1001, &[1001, 1002], "/home/bee");
        check("1000", 1000, 1001, &[1001, 1002], "/home/bee");
        check("bee:wax", 1000, 7, &[7], "/home/bee");
        check("4242", 4242, 0, &[0], "/");
        check("4242:4343", 4242, 4343, &[4343], "/");
        let extra = resolve("bee", &["wax".into(), "99".into()], PASSWD, GROUP).unwrap();
        assert_eq!(extra.additional_gids, [1001, 1002, 7, 99]);
        assert_eq!(resolve("", &[], "", "").unwrap().home, "/root");
        let error = resolve("wasp", &[], PASSWD, GROUP).unwrap_err().to_string();
        assert_eq!(error, "unable to find user wasp: no matching entries in passwd file");
    }
}
