//! Inspects the volumes of a node that runs in a container.

use std::path::Path;

use castor_config::TOKEN_FILE_VARIABLE;

/// Castor's image sets this variable.
const IMAGE_VARIABLE: &str = "CASTOR_CONTAINER";

/// Returns whether this process runs in a container, and the folder will be lost with it.
pub(super) fn is_ephemeral(folder: &Path) -> bool {
    let is_container = std::process::id() == 1 || std::env::var_os(IMAGE_VARIABLE).is_some();
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    is_container
        && std::fs::read_to_string("/proc/self/mountinfo")
            .is_ok_and(|mounts| is_on_ephemeral_mount(&mounts, &folder))
}

/// Returns whether this process has read access to the join token file, without reading it.
pub(super) fn can_read_token() -> bool {
    let path = std::env::var_os(TOKEN_FILE_VARIABLE);
    path.is_some_and(|path| rustix::fs::access(path, rustix::fs::Access::READ_OK).is_ok())
}

/// `mounts` has the format of `/proc/self/mountinfo`. If several mounts share a mount point, the
/// last one applies.
fn is_on_ephemeral_mount(mounts: &str, folder: &Path) -> bool {
    let ancestors = mounts.lines().filter_map(|line| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (source, mount_point) = (fields.next()?, fields.next()?);
        let is_ephemeral = mount_point == "/"
            || filesystem.starts_with("tmpfs ")
            || source.contains("/kubernetes.io~empty-dir/");
        folder
            .starts_with(mount_point)
            .then_some((mount_point.len(), is_ephemeral))
    });
    ancestors
        .max_by_key(|(depth, _)| *depth)
        .is_some_and(|(_, is_ephemeral)| is_ephemeral)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volume_outlasts_container() {
        let mounts = "1 0 0:9 / / ro - overlay overlay rw\n\
            2 1 8:1 /disks/castor-0 /volume rw shared:1 - ext4 /dev/sda1 rw\n\
            3 1 8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/state /empty rw - ext4 /dev/sda1 rw\n\
            4 2 0:7 / /volume/memory rw - tmpfs tmpfs rw\n";
        let folders = [
            "/volume/state",
            "/volume2",
            "/empty",
            "/volume/memory/state",
        ];
        let ephemeral = folders.map(|folder| is_on_ephemeral_mount(mounts, Path::new(folder)));
        assert_eq!(ephemeral, [false, true, true, true]);
    }
}
