//! `GET /statistics`: uptime, memory and tickets, under the names that Apereo CAS uses.
//!
//! Castor removes expired tickets without counting them. `expiredTgts` is therefore the number of tombstones, and
//! `expiredSts` is `null`.

use axum::Json;
use axum::extract::State;
use castor_ops::capacity::machine;
use castor_proto::ticket::TicketKind;
use serde_json::{Value, json};

use super::Actuator;

pub(super) async fn statistics(State(actuator): State<Actuator>) -> Json<Value> {
    let store = actuator.replication.store();
    let gauges = store.gauges();
    let live = gauges.tickets(TicketKind::Tgt) + gauges.tickets(TicketKind::Pgt);
    let stored = i64::try_from(store.len()).unwrap_or(i64::MAX);
    let status = actuator.replication.status().await.ok();
    Json(json!({
        "upTime": actuator.uptime_secs(),
        "totalMemory": machine::resident_memory().map(format_size),
        "maxMemory": machine::memory_limit().map(format_size),
        "freeMemory": machine::available_memory().map(format_size),
        "unexpiredTgts": live,
        "unexpiredSts": status.map(|status| status.single_use_tickets),
        "expiredTgts": stored.saturating_sub(live).max(0),
        "expiredSts": null,
    }))
}

/// Formats a size in the largest unit that gives at least 1, rounded down.
fn format_size(bytes: u64) -> String {
    let units = ["KB", "MB", "GB", "TB", "PB", "EB"];
    let mut text = format!("{bytes} bytes");
    let mut value = bytes;
    for unit in units {
        value /= 1024;
        if value == 0 {
            break;
        }
        text = format!("{value} {unit}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_whole_and_rounded_down() {
        for (bytes, text) in [
            (0, "0 bytes"),
            (1023, "1023 bytes"),
            (1024, "1 KB"),
            (2 * 1024 * 1024 - 1, "1 MB"),
            (u64::MAX, "15 EB"),
        ] {
            assert_eq!(format_size(bytes), text);
        }
    }
}
