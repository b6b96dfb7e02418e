//! Fuzzes the parser of ticket ids, which come from browsers and services.

use castor_proto::ticket::TicketId;

/// Parses `bytes` as a ticket id.
pub fn ticket_id(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let Ok(id) = super::with_memory_limit(4_096, || TicketId::parse(text)) else {
        return;
    };
    assert_eq!(id.as_str(), text);
    assert!(id.is_valid() && id.kind().is_some());
    assert!((1..=5).contains(&id.tags().len()), "{:?}", id.tags());
    assert!(!id.is_genuine(&[0xa5; 32]), "a forged id was accepted");
    let random = text.split('-').nth(2).expect("a valid id has four parts");
    for masked in [id.masked(), format!("{id:?}")] {
        assert!(!masked.contains(&random[..24]), "{masked}");
        assert!(masked.len() <= 40, "{masked}");
    }
}
