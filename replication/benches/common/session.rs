//! The sample session that all benchmarks create.

use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_proto::time::TicketTime;
use castor_replication::engine::NewReusableTicket;

pub(crate) fn user_name(number: u64) -> String {
    format!("user{number:07}")
}

/// Builds a user's session with these attributes.
pub(crate) fn session_with(user: u64, attributes: Vec<(String, Vec<String>)>) -> NewReusableTicket {
    let id = user_name(user);
    NewReusableTicket {
        id: None,
        lifetime_ms: 28_800_000,
        idle_ms: 7_200_000,
        ancestors: Vec::new(),
        payload: Payload::Tgt(Tgt {
            principal: Principal { id, attributes },
            authenticated_at: TicketTime::ZERO,
            handler: "bench".into(),
            remember_me: false,
            client_address: "192.0.2.7".into(),
        }),
        key_id: None,
        fields: Default::default(),
    }
}

/// Builds a user's session with ten attributes.
#[allow(dead_code, reason = "not used by every benchmark")]
pub(crate) fn session(user: u64) -> NewReusableTicket {
    let mail = format!("{}@example.org", user_name(user));
    let attribute = |index: u64| (format!("attribute-{index}"), vec![mail.clone()]);
    session_with(user, (0..10).map(attribute).collect())
}
