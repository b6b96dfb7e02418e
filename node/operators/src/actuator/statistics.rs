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
    let store = actuator.handle.store();
    let gauges = store.gauges();
    let live = gauges.tickets(TicketKind::Tgt) + gauges.tickets(TicketKind::Pgt);
    let held = i64::try_from(store.len()).unwrap_or(i64::MAX);
    let status = actuator.handle.status().await.ok();
    Json(json!({
        "upTime": actuator.uptime(),
        "totalMemory": machine::resident_memory().map(shown),
        "maxMemory": machine::memory_limit().map(shown),
        "freeMemory": machine::available_memory().map(shown),
        "unexpiredTgts": live,
        "unexpiredSts": status.map(|status| status.singles),
        "expiredTgts": held.saturating_sub(live).max(0),
        "expiredSts": null,
    }))
}

/// The size in the largest unit that gives at least 1, rounded down.
fn shown(bytes: u64) -> String {
    let units = ["KB", "MB", "GB", "TB", "PB", "EB"];
    let mut shown = format!("{bytes} bytes");
    let mut rest = bytes;
    for unit in units {
        rest /= 1024;
        if rest == 0 {
            break;
        }
        shown = format!("{rest} {unit}");
    }
    shown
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
            assert_eq!(shown(bytes), text);
        }
    }
}
