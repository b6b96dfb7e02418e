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
const ACL_XATTR: &str = "system.posix_acl_access";
const ACL_VERSION: [u8; 4] = [2, 0, 0, 0];
/// Enough for 127 entries.
const MAX_ACL_BYTES: usize = 1024;

/// The kernel's entry tags, by which entries must be sorted.
const OWNER: u16 = 0x01;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;
/// The id in entries without a user or group.
const UNDEFINED_ID: u32 = u32::MAX;

const READ_WRITE: u16 = 0o6;
const EXECUTE: u16 = 0o1;

/// Lets `group` connect to the socket at `path`. The mode of the socket allows its owner and group.
///
/// # Errors
///
/// Fails if neither the group nor the access control list of the socket can be changed.
pub(super) fn grant_socket_access(path: &Path, group: u32) -> io::Result<()> {
    match chown(path, None, Some(group)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            add_acl_entry(path, group, READ_WRITE)?;
        }
        result => result?,
    }
    let Some(folder) = path.parent().filter(|f| !f.as_os_str().is_empty()) else {
        return Ok(());
    };
    let metadata = std::fs::metadata(folder)?;
    let can_enter =
        metadata.mode() & 0o001 != 0 || metadata.gid() == group && metadata.mode() & 0o010 != 0;
    if !can_enter && let Err(error) = add_acl_entry(folder, group, EXECUTE) {
        // The folder belongs to another user, who may have given the group access already.
        // Log reference: files/socket-group | The folder does not accept an ACL for `ops.admin_group` or `ops.help_desk_group` | `chgrp`
        // the folder to that group
        tracing::warn!(%error, group, folder = %folder.display(), "a group may not enter the folder of its socket");
    }
    Ok(())
}

/// Adds `group` to the access control list of `path`, with the given permission bits.
fn add_acl_entry(path: &Path, group: u32, bits: u16) -> io::Result<()> {
    let mut acl = read_acl(path)?;
    // Permissions that the old mask denied must stay denied.
    let mask = acl.iter().find(|(kind, ..)| *kind == MASK);
    let mask = mask.map_or(0o7, |(_, bits, _)| *bits);
    for (_, bits, _) in acl.iter_mut().filter(|e| !matches!(e.0, OWNER | OTHERS)) {
        *bits &= mask;
    }
    acl.retain(|(kind, _, id)| *kind != MASK && (*kind, *id) != (GROUP, group));
    acl.push((GROUP, bits, group));
    let group_class = acl.iter().filter(|e| !matches!(e.0, OWNER | OTHERS));
    let new_mask = group_class.fold(0, |new_mask, (_, bits, _)| new_mask | bits);
    acl.push((MASK, new_mask, UNDEFINED_ID));
    acl.sort_unstable_by_key(|(kind, _, id)| (*kind, *id));
    let mut bytes = ACL_VERSION.to_vec();
    for (kind, bits, id) in acl {
        bytes.extend(kind.to_le_bytes());
        bytes.extend(bits.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    Ok(setxattr(path, ACL_XATTR, &bytes, XattrFlags::empty())?)
}

/// Returns the current ACL, or derives one from the mode.
fn read_acl(path: &Path) -> io::Result<Vec<(u16, u16, u32)>> {
    let mut bytes = [0; MAX_ACL_BYTES];
    match getxattr(path, ACL_XATTR, &mut bytes) {
        Ok(length) => {
            let entries = bytes.get(ACL_VERSION.len()..length).unwrap_or_default();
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
                (OWNER, bits(6), UNDEFINED_ID),
                (OWNING_GROUP, bits(3), UNDEFINED_ID),
                (OTHERS, bits(0), UNDEFINED_ID),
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
    fn adding_groups_does_not_widen_other_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("run");
        std::fs::create_dir(&folder).unwrap();
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o750)).unwrap();
        for (group, bits) in [(4243, EXECUTE), (4242, READ_WRITE), (4242, EXECUTE)] {
            add_acl_entry(&folder, group, bits).unwrap();
        }
        let expected = [
            (OWNER, 0o7, UNDEFINED_ID),
            (OWNING_GROUP, 0o5, UNDEFINED_ID),
            (GROUP, EXECUTE, 4242),
            (GROUP, EXECUTE, 4243),
            (MASK, 0o5, UNDEFINED_ID),
            (OTHERS, 0o0, UNDEFINED_ID),
        ];
        assert_eq!(read_acl(&folder).unwrap(), expected);
        assert_eq!(std::fs::metadata(&folder).unwrap().mode() & 0o777, 0o750);
    }
}
