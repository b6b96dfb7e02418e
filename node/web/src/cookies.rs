//! The ticket-granting cookie `TGC`, which holds the sealed ticket id of a session, and
//! `CASPRIVACY`, the user's choice to confirm each further service.
//!
//! Both are always `Secure; HttpOnly`, even behind a local proxy without TLS. They last until the
//! browser closes, except for remember-me sessions and with `web.cookie.max_age`. A value that
//! cannot be opened is ignored. A cookie that is pinned to another address or browser
//! ([`super::pin`]) can only end its session. A value that is sealed with an older key is valid,
//! and is marked for resealing.

use castor_proto::fields::{Fields, KNOWN};
use castor_proto::seal::aead::{Nonce, SealedValue};
use castor_proto::seal::{KeyPurpose, KeyRing, base64url};
use castor_proto::text::split_bytes;
use castor_proto::ticket::{TicketId, TicketKind};
use http::{HeaderMap, HeaderValue, header};

use castor_config::types::SameSite;

/// The name of the ticket-granting cookie.
pub const NAME: &str = "TGC";
/// The name of the cookie with the `warn` choice.
pub const WARN: &str = "CASPRIVACY";
/// The name of the cookie that identifies the redirect chain of a front-channel logout.
pub const LOGOUT_CHAIN: &str = "CASROUND";
const SEALING_CONTEXT: &[u8] = b"TGC";
/// Separates the id of the session from the pin.
const PIN_SEPARATOR: char = '@';
/// Separates the fields from the rest.
const FIELDS_SEPARATOR: char = '~';
/// Limits how many cookies with the same name are tried. A browser may have several for different
/// paths.
const MAX_CANDIDATES: usize = 8;

/// The content of the cookie in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionCookie {
    /// The request has no such cookie.
    None,
    /// The cookie cannot be opened and should be removed.
    Unusable,
    /// The ticket id of a session.
    Session {
        /// The id. Only the ticket store knows whether the session is alive.
        id: TicketId,
        /// Whether the cookie should be sealed again under the current key.
        stale_key: bool,
        /// Fields of later releases, which are kept when the cookie is sealed again.
        fields: Fields,
    },
    /// A cookie that is pinned to another address or browser. It grants no access, but its session
    /// can be ended or replaced.
    PinMismatch {
        /// The id. Only the ticket store knows whether the session is alive.
        id: TicketId,
    },
}

impl SessionCookie {
    /// Returns the ticket id even if the pin does not match. Use it only to end the session.
    pub fn id_for_logout(&self) -> Option<&TicketId> {
        match self {
            Self::Session { id, .. } | Self::PinMismatch { id } => Some(id),
            Self::None | Self::Unusable => None,
        }
    }
}

/// Reads the cookie of a request. If `pin` is given, the cookie must have the same one.
pub fn read(headers: &HeaderMap, ring: &KeyRing, pin: Option<&str>) -> SessionCookie {
    let mut best = SessionCookie::None;
    for value in values(headers, NAME).take(MAX_CANDIDATES) {
        match open(value, ring, pin) {
            Some(parsed @ SessionCookie::Session { .. }) => return parsed,
            Some(parsed) if best.id_for_logout().is_none() => best = parsed,
            None if best == SessionCookie::None => best = SessionCookie::Unusable,
            Some(_) | None => {}
        }
    }
    best
}

/// Returns whether the user wants to confirm each further service.
pub fn has_warn_cookie(headers: &HeaderMap) -> bool {
    values(headers, WARN).any(|value| !value.is_empty())
}

/// Returns the values of all cookies with this name.
pub fn values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    headers
        .get_all(header::COOKIE)
        .into_iter()
        // Other applications on the same host may set cookies with any bytes.
        .flat_map(|line| split_bytes(line.as_bytes(), b';'))
        .filter_map(move |pair| pair.trim_ascii().strip_prefix(name.as_bytes()))
        .filter_map(|rest| std::str::from_utf8(rest.strip_prefix(b"=")?).ok())
        .map(|value| value.trim_matches('"'))
}

/// Builds a cookie whose name starts with `__Host-`. Without `max_age_s`, it lasts until the
/// browser closes.
pub fn host_cookie(name: &str, value: &str, max_age_secs: Option<u64>) -> Option<HeaderValue> {
    let mut cookie = format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax");
    cookie.push_str(&max_age(max_age_secs));
    HeaderValue::try_from(cookie).ok()
}

/// Removes a [`host_cookie`] if the request has it.
pub fn clear_host_cookie(headers: &HeaderMap, name: &str) -> Option<HeaderValue> {
    values(headers, name).next()?;
    host_cookie(name, "", Some(0))
}

fn open(value: &str, ring: &KeyRing, pin: Option<&str>) -> Option<SessionCookie> {
    let sealed = SealedValue::from_text(value).ok()?;
    let opened = sealed
        .open(ring, KeyPurpose::Cookie, SEALING_CONTEXT)
        .ok()?;
    let text = std::str::from_utf8(&opened.plaintext).ok()?;
    let (text, fields) = match text.split_once(FIELDS_SEPARATOR) {
        Some((text, fields)) => (text, Fields::decode(&base64url::decode(fields)?).ok()?),
        None => (text, Fields::default()),
    };
    let (id, cookie_pin) = match text.split_once(PIN_SEPARATOR) {
        Some((id, cookie_pin)) => (id, Some(cookie_pin)),
        None => (text, None),
    };
    let id = TicketId::parse(id).ok()?;
    if id.kind() != Some(TicketKind::Tgt) {
        return None;
    }
    // An essential field that this release does not know is treated like a pin mismatch.
    if (pin.is_some() && pin != cookie_pin) || !fields.are_understood(KNOWN) {
        return Some(SessionCookie::PinMismatch { id });
    }
    Some(SessionCookie::Session {
        id,
        stale_key: opened.key != ring.current().id(),
        fields,
    })
}

/// Writes the headers that set and remove cookies.
#[derive(Debug, Clone)]
pub struct CookieJar {
    path: String,
    same_site: &'static str,
}

impl CookieJar {
    /// Creates a jar for a path such as `/cas`.
    pub fn new(path: &str, same_site: SameSite) -> Self {
        let same_site = match same_site {
            SameSite::None => "None",
            SameSite::Lax => "Lax",
            SameSite::Strict => "Strict",
        };
        Self {
            path: path.to_owned(),
            same_site,
        }
    }

    /// Returns the header that sets the session cookie. Without `max_age_secs`, it lasts until the
    /// browser closes.
    ///
    /// Returns `None` if the id cannot be sealed, which never happens with ids of valid length.
    pub fn set(
        &self,
        id: &TicketId,
        ring: &KeyRing,
        nonce: Nonce,
        max_age_secs: Option<u64>,
        pin: Option<&str>,
        fields: &Fields,
    ) -> Option<HeaderValue> {
        let mut plaintext = id.as_str().to_owned();
        if let Some(pin) = pin {
            plaintext.push(PIN_SEPARATOR);
            plaintext.push_str(pin);
        }
        if !fields.is_empty() {
            plaintext.push(FIELDS_SEPARATOR);
            plaintext.push_str(&base64url::encode(&fields.encode()));
        }
        let plaintext = plaintext.as_bytes();
        let sealed =
            SealedValue::seal(ring, KeyPurpose::Cookie, SEALING_CONTEXT, nonce, plaintext).ok()?;
        let text = format!(
            "{NAME}={}{}{}",
            sealed.to_text(),
            max_age(max_age_secs),
            self.attributes()
        );
        let mut value = HeaderValue::try_from(text).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Returns the header that removes the session cookie.
    pub fn remove(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(format!("{NAME}=; Max-Age=0{}", self.attributes())).ok()
    }

    /// Returns the header that sets the `warn` cookie, which should last as long as the session
    /// cookie.
    pub fn set_warn(&self, max_age_secs: Option<u64>) -> Option<HeaderValue> {
        let age = max_age(max_age_secs);
        HeaderValue::try_from(format!("{WARN}=true{age}{}", self.attributes())).ok()
    }

    /// Returns the header that removes the `warn` cookie.
    pub fn remove_warn(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(format!("{WARN}=; Max-Age=0{}", self.attributes())).ok()
    }

    /// Returns the header that stores the id of a logout redirect chain until the browser closes.
    pub fn set_logout_chain(&self, id: &TicketId) -> Option<HeaderValue> {
        let mut value = HeaderValue::try_from(format!(
            "{LOGOUT_CHAIN}={}{}",
            id.as_str(),
            self.attributes()
        ))
        .ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Returns the header that removes the id of the logout redirect chain.
    pub fn remove_logout_chain(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(format!("{LOGOUT_CHAIN}=; Max-Age=0{}", self.attributes())).ok()
    }

    fn attributes(&self) -> String {
        format!(
            "; Path={}; Secure; HttpOnly; SameSite={}",
            self.path, self.same_site
        )
    }
}

fn max_age(seconds: Option<u64>) -> String {
    seconds.map_or_else(String::new, |s| format!("; Max-Age={s}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use castor_proto::fields::ExtensionField;
    use castor_proto::ids::NodeName;
    use castor_proto::seal::{ClusterKey, KeyId};
    use castor_proto::ticket::{IdKeys, IdParts, random_part};
    use castor_proto::time::WallMs;

    fn key(id: u32) -> ClusterKey {
        let byte = u8::try_from(id).unwrap();
        ClusterKey::new(KeyId(id), [byte; 32].into(), WallMs::ZERO)
    }

    /// A key ring with a current key and, if given, a previous one.
    pub(crate) fn ring(current: u32, previous: Option<u32>) -> KeyRing {
        KeyRing::new(previous.map(key), key(current), None).unwrap()
    }

    pub(crate) fn ticket(kind: TicketKind) -> TicketId {
        let node = NodeName::parse("n1").unwrap();
        let parts = IdParts {
            kind,
            sequence: 7,
            random: &random_part(&mut |bytes| bytes.fill(9)),
            nodes: &[&node],
        };
        let keys = IdKeys {
            check: &[1; 32],
            tag: &[2; 32],
        };
        TicketId::build(&parts, &keys)
    }

    fn cookie_pair(set: &HeaderValue) -> String {
        set.to_str().unwrap().split(';').next().unwrap().to_owned()
    }

    fn request(cookies: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for cookie in cookies {
            headers.append(header::COOKIE, cookie.parse().unwrap());
        }
        headers
    }

    #[test]
    fn cookie_is_sealed_and_has_attributes() {
        let jar = CookieJar::new("/cas", SameSite::None);
        let id = ticket(TicketKind::Tgt);
        let set = jar
            .set(&id, &ring(1, None), [3; 24], None, None, &Fields::default())
            .unwrap();
        let text = set.to_str().unwrap();
        assert!(
            text.ends_with("; Path=/cas; Secure; HttpOnly; SameSite=None"),
            "{text}"
        );
        assert!(!text.contains("TGT-") && !text.contains("Max-Age"));
        let parsed = read(&request(&["a=b", &cookie_pair(&set)]), &ring(1, None), None);
        assert_eq!(
            parsed,
            SessionCookie::Session {
                id: id.clone(),
                stale_key: false,
                fields: Fields::default(),
            }
        );

        let long = jar
            .set(
                &id,
                &ring(1, None),
                [3; 24],
                Some(1_209_600),
                None,
                &Fields::default(),
            )
            .unwrap();
        assert!(long.to_str().unwrap().contains("; Max-Age=1209600; Path"));
        let removed = jar.remove().unwrap();
        assert!(
            removed
                .to_str()
                .unwrap()
                .starts_with("TGC=; Max-Age=0; Path=/cas; Secure")
        );
    }

    #[test]
    fn previous_key_is_stale_and_unknown_key_is_unusable() {
        let jar = CookieJar::new("/cas", SameSite::Lax);
        let id = ticket(TicketKind::Tgt);
        let set = jar
            .set(&id, &ring(1, None), [3; 24], None, None, &Fields::default())
            .unwrap();
        let headers = request(&[&cookie_pair(&set)]);
        let after_rotation = read(&headers, &ring(2, Some(1)), None);
        assert_eq!(
            after_rotation,
            SessionCookie::Session {
                id,
                stale_key: true,
                fields: Fields::default(),
            }
        );
        assert_eq!(
            read(&headers, &ring(3, Some(2)), None),
            SessionCookie::Unusable
        );
        assert_eq!(
            read(&request(&[]), &ring(1, None), None),
            SessionCookie::None
        );
        assert_eq!(
            read(&request(&["TGC=TGT-1-abc"]), &ring(1, None), None),
            SessionCookie::Unusable
        );
        let good = cookie_pair(&set);
        let both = request(&["TGC=junk; x=y", &good]);
        assert!(matches!(
            read(&both, &ring(1, None), None),
            SessionCookie::Session { .. }
        ));
    }

    #[test]
    fn non_utf8_cookies_do_not_hide_others() {
        let jar = CookieJar::new("/cas", SameSite::Lax);
        let (id, ring) = (ticket(TicketKind::Tgt), ring(1, None));
        let session = cookie_pair(
            &jar.set(&id, &ring, [3; 24], None, None, &Fields::default())
                .unwrap(),
        );
        let others: [&[u8]; 4] = [
            b"stadt=M\xfcnchen",
            "stadt=M\u{fc}nchen".as_bytes(),
            b"\xff",
            b"CASPRIVACY=\xe9; TGC=\xe9",
        ];
        for other in others {
            let (session, warn) = (session.as_bytes(), &b"CASPRIVACY=true"[..]);
            for line in [[other, session, warn], [session, warn, other]] {
                let mut headers = HeaderMap::new();
                let line = HeaderValue::from_bytes(&line.join(&b"; "[..])).unwrap();
                headers.insert(header::COOKIE, line);
                let parsed = read(&headers, &ring, None);
                assert_eq!(parsed.id_for_logout(), Some(&id), "{headers:?}");
                assert!(has_warn_cookie(&headers), "{headers:?}");
            }
        }
    }

    #[test]
    fn warn_cookie_is_set_and_removed() {
        let jar = CookieJar::new("/cas", SameSite::Lax);
        let set = jar.set_warn(Some(60)).unwrap();
        let expected = "CASPRIVACY=true; Max-Age=60; Path=/cas; Secure; HttpOnly; SameSite=Lax";
        assert_eq!(set.to_str().unwrap(), expected);
        assert!(has_warn_cookie(&request(&["a=b", &cookie_pair(&set)])));
        let removed = jar.remove_warn().unwrap();
        assert!(!has_warn_cookie(&request(&[&cookie_pair(&removed)])));
        assert!(!has_warn_cookie(&request(&["TGC=CASPRIVACY=x"])));
    }

    #[test]
    fn pinned_cookie_requires_its_pin() {
        let jar = CookieJar::new("/cas", SameSite::Lax);
        let id = ticket(TicketKind::Tgt);
        let ring = ring(1, None);
        let cookie = |pin: Option<&str>| {
            let set = jar
                .set(&id, &ring, [3; 24], None, pin, &Fields::default())
                .unwrap();
            request(&[&cookie_pair(&set)])
        };
        let session = SessionCookie::Session {
            id: id.clone(),
            stale_key: false,
            fields: Fields::default(),
        };
        let mismatch = SessionCookie::PinMismatch { id: id.clone() };
        let (pinned, unpinned) = (cookie(Some("0a")), cookie(None));
        assert_eq!(read(&pinned, &ring, Some("0a")), session);
        assert_eq!(read(&pinned, &ring, Some("0b")), mismatch);
        assert_eq!(read(&unpinned, &ring, Some("0a")), mismatch);
        assert_eq!(
            read(&pinned, &ring, None),
            session,
            "the pin is ignored once pinning is disabled"
        );
        assert_eq!(
            (session.id_for_logout(), mismatch.id_for_logout()),
            (Some(&id), Some(&id))
        );
        // Regardless of their order, a valid cookie takes precedence over a pin mismatch, which
        // takes precedence over a malformed cookie.
        let set = |pin| {
            cookie_pair(
                &jar.set(&id, &ring, [3; 24], None, Some(pin), &Fields::default())
                    .unwrap(),
            )
        };
        let (matching, mismatched) = (set("0a"), set("0b"));
        let read = |cookies: &[&str]| read(&request(cookies), &ring, Some("0a"));
        assert_eq!(read(&[&mismatched, &matching]), session);
        assert_eq!(read(&[&matching, &mismatched]), session);
        assert_eq!(read(&["TGC=junk", &mismatched, "TGC=junk"]), mismatch);
    }

    #[test]
    fn unknown_fields_are_kept_unless_essential() {
        let jar = CookieJar::new("/cas", SameSite::None);
        let (id, ring) = (ticket(TicketKind::Tgt), ring(1, None));
        for (essential, pin) in [(false, Some("0a")), (true, None)] {
            let field = ExtensionField {
                number: 900,
                essential,
                content: b"later".to_vec(),
            };
            let fields = Fields::new(vec![field]).unwrap();
            let set = jar.set(&id, &ring, [3; 24], None, pin, &fields).unwrap();
            let parsed = read(&request(&[&cookie_pair(&set)]), &ring, pin);
            let session = SessionCookie::Session {
                id: id.clone(),
                stale_key: false,
                fields,
            };
            let mismatch = SessionCookie::PinMismatch { id: id.clone() };
            assert_eq!(parsed, if essential { mismatch } else { session });
        }
    }

    #[test]
    fn only_a_tgt_is_accepted() {
        let jar = CookieJar::new("/cas", SameSite::None);
        let id = ticket(TicketKind::Pgt);
        let set = jar
            .set(&id, &ring(1, None), [3; 24], None, None, &Fields::default())
            .unwrap();
        let parsed = read(&request(&[&cookie_pair(&set)]), &ring(1, None), None);
        assert_eq!(parsed, SessionCookie::Unusable);
    }
}
