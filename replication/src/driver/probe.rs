//! Probes whether the process at the other end of a connection is alive.

use std::time::Duration;

use castor_proto::frame::{self, FrameKind};
use quinn::Connection;
use tokio::time::timeout;

use super::frames::read_frame;

pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns whether the peer responds to a probe on any of these connections.
pub(super) async fn any_responds(connections: &[Connection]) -> bool {
    let mut probes = tokio::task::JoinSet::new();
    for connection in connections {
        let connection = connection.clone();
        probes.spawn(async move { responds(&connection).await });
    }
    while let Some(result) = probes.join_next().await {
        if matches!(result, Ok(true)) {
            return true;
        }
    }
    false
}

async fn responds(connection: &Connection) -> bool {
    let probe = async {
        let (mut send, mut receive) = connection.open_bi().await.ok()?;
        let frame = frame::encode(FrameKind::Probe, &[]).ok()?;
        send.write_all(&frame).await.ok()?;
        let _ = send.finish();
        read_frame(&mut receive, FrameKind::Probe).await.ok()?
    };
    matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Some(_)))
}
