//! Lets another group use a Unix socket of this process.
//!
//! A service without capabilities can change the group of its files only to a group that it belongs to, but it can add
//! any group to their access control lists. The list of the folder is changed as well if the group could not reach the
//! socket otherwise.

use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

/// The kernel's name for the access control list of a file.
const LIST: &str = "system.posix_acl_access";
const VERSION: [u8; 4] = [2, 0, 0, 0];
/// Longest list that is read, in bytes: 127 groups and users in addition to those of the file.
const LIST_MAX: usize = 1024;

/// Kinds of entries, with the kernel's numbers, by which it sorts them.
const OWNER: u16 = 0x01;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;
/// The id in entries without a user or group.
const NOBODY: u32 = u32::MAX;

const READ_WRITE: u16 = 0o6;
const ENTER: u16 = 0o1;

/// Lets `group` connect to the socket at `path`. The mode of the socket allows its owner and group.
///
/// # Errors
///
/// Neither the group nor the access control list of the socket can be changed.
pub(super) fn admit(path: &Path, group: u32) -> io::Result<()> {
    match chown(path, None, Some(group)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            allow(path, group, READ_WRITE)?;
        }
        done => done?,
    }
    let Some(folder) = path.parent().filter(|f| !f.as_os_str().is_empty()) else {
        return Ok(());
    };
    let data = std::fs::metadata(folder)?;
    let enters = data.mode() & 0o001 != 0 || data.gid() == group && data.mode() & 0o010 != 0;
    if !enters && let Err(error) = allow(folder, group, ENTER) {
        // The folder belongs to another user, who may have given the group access already.
        // Log reference: files/socket-group | The folder does not accept an ACL for `ops.admin_group` or `ops.help_desk_group` | `chgrp`
        // the folder to that group
        tracing::warn!(%error, group, folder = %folder.display(), "a group may not enter the folder of its socket");
    }
    Ok(())
}

/// Adds `group` to the access control list of `path`, with the given permission bits.
fn allow(path: &Path, group: u32, bits: u16) -> io::Result<()> {
    let mut list = entries(path)?;
    // Permissions that the old mask took away must not come back.
    let mask = list.iter().find(|(kind, ..)| *kind == MASK);
    let mask = mask.map_or(0o7, |(_, bits, _)| *bits);
    for (_, bits, _) in list.iter_mut().filter(|e| !matches!(e.0, OWNER | OTHERS)) {
        *bits &= mask;
    }
    list.retain(|(kind, _, id)| *kind != MASK && (*kind, *id) != (GROUP, group));
    list.push((GROUP, bits, group));
    let of_groups = list.iter().filter(|e| !matches!(e.0, OWNER | OTHERS));
    let most = of_groups.fold(0, |most, (_, bits, _)| most | bits);
    list.push((MASK, most, NOBODY));
    list.sort_unstable_by_key(|(kind, _, id)| (*kind, *id));
    let mut bytes = VERSION.to_vec();
    for (kind, bits, id) in list {
        bytes.extend(kind.to_le_bytes());
        bytes.extend(bits.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    Ok(setxattr(path, LIST, &bytes, XattrFlags::empty())?)
}

/// The present access control list, or one made from the mode.
fn entries(path: &Path) -> io::Result<Vec<(u16, u16, u32)>> {
    let mut bytes = [0; LIST_MAX];
    match getxattr(path, LIST, &mut bytes) {
        Ok(length) => {
            let entries = bytes.get(VERSION.len()..length).unwrap_or_default();
            let (entries, _) = entries.as_chunks::<8>();
            let entry = |&[a, b, c, d, e, f, g, h]: &[u8; 8]| {
                let id = u32::from_le_bytes([e, f, g, h]);
                (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]), id)
            };
            Ok(entries.iter().map(entry).collect())
        }
        Err(Errno::NODATA) => {
            let mode = std::fs::metadata(path)?.mode();
            let bits = |shift: u32| u16::try_from(mode >> shift & 0o7).unwrap_or(0);
            Ok(vec![
                (OWNER, bits(6), NOBODY),
                (OWNING_GROUP, bits(3), NOBODY),
                (OTHERS, bits(0), NOBODY),
            ])
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn groups_join_the_access_list_and_nobody_else_gains() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("run");
        std::fs::create_dir(&folder).unwrap();
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o750)).unwrap();
        for (group, bits) in [(4243, ENTER), (4242, READ_WRITE), (4242, ENTER)] {
            allow(&folder, group, bits).unwrap();
        }
        let expected = [
            (OWNER, 0o7, NOBODY),
            (OWNING_GROUP, 0o5, NOBODY),
            (GROUP, ENTER, 4242),
            (GROUP, ENTER, 4243),
            (MASK, 0o5, NOBODY),
            (OTHERS, 0o0, NOBODY),
        ];
        assert_eq!(entries(&folder).unwrap(), expected);
        assert_eq!(std::fs::metadata(&folder).unwrap().mode() & 0o777, 0o750);
    }
}
