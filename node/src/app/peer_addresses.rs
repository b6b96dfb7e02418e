//! Keeps the addresses of the peers in the state folder, so that a node finds them after a restart while DNS is down.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use castor_proto::limits::MAX_MEMBERS;
use castor_replication::driver::NetworkHandle;

use castor_config::Config;
use castor_util::files;

/// The first line of the file. One address follows on each further line.
const HEADER: &str = "castor-peers-v1";
const MAX_FILE_BYTES: u64 = 8 << 10;
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn path(config: &Config) -> PathBuf {
    config.node.state_folder.join("peers")
}

/// Reads the stored addresses. They are only hints, so a missing or damaged file is treated as
/// empty.
pub(super) fn read(path: &Path) -> Vec<SocketAddr> {
    let bytes = files::read_up_to(path, MAX_FILE_BYTES).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.strip_prefix(HEADER).unwrap_or_default().lines();
    let addresses = lines.filter_map(|line| line.parse().ok());
    addresses.take(MAX_MEMBERS).collect()
}

fn write(path: &Path, addresses: &[SocketAddr]) {
    let lines = addresses.iter().map(|address| format!("{address}\n"));
    let text = format!("{HEADER}\n{}", lines.collect::<String>());
    if let Err(error) = files::write(path, text.as_bytes(), files::PRIVATE) {
        tracing::warn!(
            error = format!("{error:#}"),
            "cannot store the addresses of the peers"
        );
    }
}

/// Stores the addresses whenever they change, until it is aborted.
pub(super) async fn persist(path: PathBuf, network: Arc<NetworkHandle>) {
    let mut stored = Vec::new();
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        ticks.tick().await;
        let addresses = network.addresses();
        // Keep the old addresses until a peer has been reached. The next start may need them.
        if !addresses.is_empty() && addresses != stored {
            stored.clone_from(&addresses);
            let path = path.clone();
            castor_util::blocking::run(move || write(&path, &addresses)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_version_1_and_ignores_other_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers");
        assert_eq!(read(&path), []);
        let addresses = ["10.0.0.1:8445", "[fd00::1]:8445"].map(|text| text.parse().unwrap());
        write(&path, &addresses);
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, "castor-peers-v1\n10.0.0.1:8445\n[fd00::1]:8445\n");
        assert_eq!(read(&path), addresses);
        std::fs::write(&path, b"\xff\n10.0.0.1:8445\n").unwrap();
        assert_eq!(read(&path), []);
    }
}
