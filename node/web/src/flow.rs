//! The state of a login form, sealed into its hidden field `execution`.
//!
//! The server stores nothing about a form that it has sent, so any node can accept it, even one that started later. The
//! state contains no credential, so a repeated old form only leads to a new form. It expires, so a page that was left
//! open overnight has to be loaded again.

use castor_proto::fields::{Fields, KNOWN};
use castor_proto::limits::MAX_SERVICE_URL_BYTES;
use castor_proto::seal::aead::{Nonce, SealedValue};
use castor_proto::seal::{KeyPurpose, KeyRing};
use castor_proto::time::TicketTime;

const SEALING_CONTEXT: &[u8] = b"execution";
/// The format without fields. In the other format, the fields follow the service.
const VERSION: u8 = 1;
const VERSION_WITH_FIELDS: u8 = 2;
/// How far the clock of the node that rendered the form may be ahead.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;

/// The parameters of the login request that led to the form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlowState {
    /// The service URL as received.
    pub service: Option<String>,
    /// Whether the service came as `TARGET` of SAML 1.1, so that the ticket is sent as `SAMLart`.
    pub is_saml1: bool,
    /// Whether fresh credentials are required.
    pub renew: bool,
    /// The parameter `method`, as received.
    pub method: Option<String>,
    /// Fields of later releases. Add only those that `TicketStore::check_writable` of the engine allows.
    pub fields: Fields,
}

/// Why the state of a form is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FlowError {
    /// It was not made by this cluster, was altered, or is sealed under a key that has been removed.
    #[error("the form was not issued by this cluster")]
    Forged,
    /// The state has expired.
    #[error("the form is too old")]
    Stale,
    /// The state is too long.
    #[error("the service URL is too long")]
    TooLarge,
}

impl FlowState {
    /// Seals the state under the current key.
    ///
    /// # Errors
    /// Returns [`FlowError::TooLarge`] if the state exceeds a size limit.
    pub fn seal(&self, ring: &KeyRing, nonce: Nonce, now: TicketTime) -> Result<String, FlowError> {
        let method = self.method.as_deref().unwrap_or_default();
        let service = self.service.as_deref().unwrap_or_default();
        let method_len = u8::try_from(method.len()).map_err(|_| FlowError::TooLarge)?;
        if service.len() > MAX_SERVICE_URL_BYTES {
            return Err(FlowError::TooLarge);
        }
        let mut bytes = Vec::with_capacity(16 + method.len() + service.len());
        let extended = !self.fields.is_empty();
        bytes.push(if extended {
            VERSION_WITH_FIELDS
        } else {
            VERSION
        });
        bytes.extend_from_slice(&now.as_millis().to_be_bytes());
        bytes.push(u8::from(self.renew) | u8::from(self.is_saml1) << 1);
        bytes.push(method_len);
        bytes.extend_from_slice(method.as_bytes());
        if extended {
            let service_len = u16::try_from(service.len()).map_err(|_| FlowError::TooLarge)?;
            bytes.extend_from_slice(&service_len.to_be_bytes());
        }
        bytes.extend_from_slice(service.as_bytes());
        bytes.extend(self.fields.encode());
        SealedValue::seal(ring, KeyPurpose::LoginFlow, SEALING_CONTEXT, nonce, &bytes)
            .map(|sealed| sealed.to_text())
            .map_err(|_| FlowError::TooLarge)
    }

    /// Opens a state that is at most `lifetime_ms` old.
    ///
    /// # Errors
    /// Returns [`FlowError::Forged`] if the state cannot be opened, and [`FlowError::Stale`] if it
    /// has expired.
    pub fn open(
        text: &str,
        ring: &KeyRing,
        now: TicketTime,
        lifetime_ms: u64,
    ) -> Result<Self, FlowError> {
        let sealed = SealedValue::from_text(text).map_err(|_| FlowError::Forged)?;
        let opened = sealed
            .open(ring, KeyPurpose::LoginFlow, SEALING_CONTEXT)
            .map_err(|_| FlowError::Forged)?;
        let (issued_at, state) = Self::decode(&opened.plaintext).ok_or(FlowError::Forged)?;
        let fresh = issued_at <= now.saturating_add(MAX_CLOCK_SKEW_MS)
            && now <= issued_at.saturating_add(lifetime_ms);
        if fresh {
            Ok(state)
        } else {
            Err(FlowError::Stale)
        }
    }

    fn decode(bytes: &[u8]) -> Option<(TicketTime, Self)> {
        let (version, rest) = bytes.split_first()?;
        let (issued_at, rest) = rest.split_first_chunk::<8>()?;
        let (flags, rest) = rest.split_first()?;
        let (method_len, rest) = rest.split_first()?;
        let (method, rest) = rest.split_at_checked(usize::from(*method_len))?;
        let (service, fields) = match *version {
            VERSION => (rest, &[][..]),
            VERSION_WITH_FIELDS => {
                let (len, rest) = rest.split_first_chunk::<2>()?;
                rest.split_at_checked(usize::from(u16::from_be_bytes(*len)))?
            }
            _ => return None,
        };
        let fields = Fields::decode(fields).ok()?;
        let text = |bytes: &[u8]| {
            let text = std::str::from_utf8(bytes).ok()?.to_owned();
            Some((!text.is_empty()).then_some(text))
        };
        let state = Self {
            service: text(service)?,
            renew: *flags & 1 != 0,
            is_saml1: *flags & 2 != 0,
            method: text(method)?,
            fields,
        };
        // Reject a state with an essential field from a later release. The user then gets a new
        // form.
        let is_understood = state.fields.are_understood(KNOWN);
        is_understood.then_some((
            TicketTime::from_millis(u64::from_be_bytes(*issued_at)),
            state,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cookies::tests::ring;
    use castor_proto::fields::ExtensionField;
    use proptest::prelude::*;

    fn state() -> FlowState {
        FlowState {
            service: Some("https://app.example.edu/é?a=b#c".into()),
            is_saml1: true,
            renew: true,
            method: Some("POST".into()),
            fields: Fields::default(),
        }
    }

    #[test]
    fn unknown_fields_are_kept_unless_essential() {
        let ring = ring(1, None);
        for essential in [false, true] {
            let field = ExtensionField {
                number: 900,
                essential,
                content: b"later".to_vec(),
            };
            let later = FlowState {
                fields: Fields::new(vec![field]).unwrap(),
                ..state()
            };
            let text = later.seal(&ring, [7; 24], TicketTime::ZERO).unwrap();
            let opened = FlowState::open(&text, &ring, TicketTime::ZERO, 10);
            let expected = if essential {
                Err(FlowError::Forged)
            } else {
                Ok(later)
            };
            assert_eq!(opened, expected);
        }
    }

    #[test]
    fn state_opens_until_it_expires() {
        let text = state()
            .seal(&ring(1, None), [7; 24], TicketTime::from_millis(1_000_000))
            .unwrap();
        let open = |now| FlowState::open(&text, &ring(2, Some(1)), now, 10_000);
        assert_eq!(open(TicketTime::from_millis(1_000_000)), Ok(state()));
        assert_eq!(open(TicketTime::from_millis(1_010_000)), Ok(state()));
        assert_eq!(
            open(TicketTime::from_millis(1_010_001)),
            Err(FlowError::Stale)
        );
        assert_eq!(
            open(TicketTime::from_millis(990_000)),
            Ok(state()),
            "a small clock skew is tolerated"
        );
        assert_eq!(open(TicketTime::from_millis(100)), Err(FlowError::Stale));
    }

    #[test]
    fn forged_and_foreign_states_are_refused() {
        let text = state()
            .seal(&ring(1, None), [7; 24], TicketTime::ZERO)
            .unwrap();
        let mut altered = text.clone().into_bytes();
        let last = altered.len() - 3;
        altered[last] = if altered[last] == b'A' { b'B' } else { b'A' };
        let altered = String::from_utf8(altered).unwrap();
        for bad in ["", "e1s1", "!!", &text[..20], &*altered] {
            let opened = FlowState::open(bad, &ring(1, None), TicketTime::ZERO, 10);
            assert_eq!(opened, Err(FlowError::Forged), "{bad}");
        }
        let other = FlowState::open(&text, &ring(3, None), TicketTime::ZERO, 10);
        assert_eq!(other, Err(FlowError::Forged));
    }

    #[test]
    fn long_services_are_refused() {
        let mut long = state();
        long.service = Some("x".repeat(MAX_SERVICE_URL_BYTES + 1));
        let sealed = long.seal(&ring(1, None), [0; 24], TicketTime::ZERO);
        assert_eq!(sealed, Err(FlowError::TooLarge));
    }

    proptest! {
        #[test]
        fn states_round_trip(
            service in prop::option::of(".{1,80}"),
            renew: bool,
            method in prop::option::of("[a-zA-Z]{1,20}"),
        ) {
            let fields = Fields::default();
            let state = FlowState { service, is_saml1: !renew, renew, method, fields };
            let text = state.seal(&ring(1, None), [1; 24], TicketTime::from_millis(5)).unwrap();
            prop_assert!(text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)));
            prop_assert_eq!(FlowState::open(&text, &ring(1, None), TicketTime::from_millis(5), 5), Ok(state));
        }

        #[test]
        fn opening_never_panics(text in "[A-Za-z0-9_-]{0,200}") {
            let _ = FlowState::open(&text, &ring(1, None), TicketTime::ZERO, 1);
        }
    }
}
