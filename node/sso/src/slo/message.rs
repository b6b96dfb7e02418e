//! The logout request, byte for byte as existing clients expect it.
//!
//! It is a single line with the prefix `samlp`, and `SessionIndex` is a direct child: phpCAS finds it with a regular
//! expression, mod_auth_cas among the children of the root. The encoded body has at most 1023 bytes, because
//! mod_auth_cas ignores the rest.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::deflate::compress_to_vec_zlib;

use castor_web::form;

/// The maximum size of the encoded body, including the name of the parameter.
pub(super) const MAX_BODY_BYTES: usize = 1023;

/// The maximum size of the encoded user name.
const MAX_USER_BYTES: usize = 100;

/// The default of zlib, a compromise between time and size.
const COMPRESSION_LEVEL: u8 = 6;

/// Sent in place of a user name that is unknown or too long.
const NOT_USED: &str = "@NOT_USED@";

#[derive(Debug, Clone)]
pub(super) struct CasLogoutRequest<'a> {
    pub(super) id: &'a str,
    pub(super) now: jiff::Timestamp,
    /// The user's name at the service.
    pub(super) user: Option<&'a str>,
    /// The service ticket that the service received.
    pub(super) ticket: &'a str,
}

impl CasLogoutRequest<'_> {
    pub(super) fn xml(&self) -> String {
        let user = self.user.filter(|user| is_valid_xml_text(user)).map(escape);
        let user = user.filter(|user| form::encode(user).len() <= MAX_USER_BYTES);
        let user = user.as_deref().unwrap_or(NOT_USED);
        let (id, ticket) = (escape(self.id), escape(self.ticket));
        // Without fractions of a second, because old parsers do not accept them.
        let now = self.now.strftime("%Y-%m-%dT%H:%M:%SZ");
        format!(
            "<samlp:LogoutRequest xmlns:samlp=\"urn:oasis:names:tc:SAML:2.0:protocol\" \
             ID=\"{id}\" Version=\"2.0\" IssueInstant=\"{now}\">\
             <saml:NameID xmlns:saml=\"urn:oasis:names:tc:SAML:2.0:assertion\">{user}</saml:NameID>\
             <samlp:SessionIndex>{ticket}</samlp:SessionIndex></samlp:LogoutRequest>"
        )
    }

    /// Returns the form body of a back-channel request.
    pub(super) fn body(&self) -> String {
        let encode = |message: &Self| format!("logoutRequest={}", form::encode(&message.xml()));
        let body = encode(self);
        if body.len() <= MAX_BODY_BYTES {
            return body;
        }
        let user = None;
        encode(&Self { user, ..*self })
    }

    /// Appends the parameters of a front-channel request to a logout URL.
    pub(super) fn front_channel_url(&self, url: &str) -> String {
        let (base, fragment) = match url.split_once('#') {
            Some((base, fragment)) => (base, Some(fragment)),
            None => (url, None),
        };
        let separator = if base.contains('?') { '&' } else { '?' };
        // The zlib format with its header, which is the only one that the Java client reads.
        let compressed = compress_to_vec_zlib(self.xml().as_bytes(), COMPRESSION_LEVEL);
        let compressed = form::encode(&STANDARD.encode(compressed));
        let time = self.now.as_millisecond();
        let mut out =
            format!("{base}{separator}callback=castor&logoutRequest={compressed}&_={time}");
        if let Some(fragment) = fragment {
            out.push('#');
            out.push_str(fragment);
        }
        out
    }
}

fn is_valid_xml_text(text: &str) -> bool {
    text.chars().all(|c| {
        matches!(c, ' '..='\u{7e}' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..)
    })
}

fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' | '<' | '>' | '"' | '\'' => {
                let _ = write!(out, "&#{};", u32::from(c));
            }
            other => out.push(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use miniz_oxide::inflate::decompress_to_vec_zlib;

    use super::*;

    const ID: &str = "LR-1-0123456789abcdef01234567";

    fn message<'a>(user: &'a str, ticket: &'a str) -> CasLogoutRequest<'a> {
        CasLogoutRequest {
            id: ID,
            now: "2026-11-20T17:31:00.123Z".parse().unwrap(),
            user: Some(user),
            ticket,
        }
    }

    #[test]
    fn body_has_the_format_that_clients_expect() {
        let xml = message("mlee7", "ST-5-x-node1").xml();
        assert_eq!(
            xml,
            "<samlp:LogoutRequest xmlns:samlp=\"urn:oasis:names:tc:SAML:2.0:protocol\" \
             ID=\"LR-1-0123456789abcdef01234567\" Version=\"2.0\" \
             IssueInstant=\"2026-11-20T17:31:00Z\"><saml:NameID \
             xmlns:saml=\"urn:oasis:names:tc:SAML:2.0:assertion\">mlee7</saml:NameID>\
             <samlp:SessionIndex>ST-5-x-node1</samlp:SessionIndex></samlp:LogoutRequest>"
        );
        let body = message("mlee7", "ST-5-x-node1").body();
        assert!(body.starts_with("logoutRequest=%3Csamlp%3ALogoutRequest%20xmlns"));
        assert!(!body.contains(['+', '&', '<', '\n']));
        let parsed = form::Form::parse(body.as_bytes()).unwrap();
        assert_eq!(parsed.single("logoutRequest"), Ok(Some(xml.as_str())));
    }

    #[test]
    fn body_fits_for_any_user_name() {
        let ticket = format!("ST-{}", "9".repeat(61));
        for user in ["", "a", "é", "<&>\"'", "a\u{1}b", "\u{202e}x", "𝒳"] {
            for repeat in [1, 10, 50, 1000] {
                let user = user.repeat(repeat);
                let message = message(&user, &ticket);
                let (xml, body) = (message.xml(), message.body());
                assert!(body.len() <= MAX_BODY_BYTES, "{user:?}: {}", body.len());
                let is_omitted = xml.contains(NOT_USED);
                let fits = is_valid_xml_text(&user)
                    && form::encode(&escape(&user)).len() <= MAX_USER_BYTES;
                assert_eq!(is_omitted, !fits, "{user:?}");
                assert!(xml.contains(&format!(
                    "<samlp:SessionIndex>{ticket}</samlp:SessionIndex>"
                )));
                let mut reader = quick_xml::Reader::from_str(&xml);
                while reader.read_event().unwrap() != quick_xml::events::Event::Eof {}
            }
        }
        assert!(message(&"a".repeat(101), "ST-1-x").xml().contains(NOT_USED));
        let anonymous = CasLogoutRequest {
            user: None,
            ..message("", "ST-1-x")
        };
        assert!(anonymous.xml().contains(">@NOT_USED@</saml:NameID>"));
    }

    proptest::proptest! {
        #[test]
        fn any_input_gives_well_formed_xml_within_the_limit(
            user in "\\PC{0,200}", ticket in "ST-[0-9]{1,20}-[A-Za-z0-9-]{1,40}",
        ) {
            let message = message(&user, &ticket);
            assert!(message.body().len() <= MAX_BODY_BYTES);
            let xml = message.xml();
            let mut reader = quick_xml::Reader::from_str(&xml);
            while reader.read_event().unwrap() != quick_xml::events::Event::Eof {}
        }
    }

    #[test]
    fn front_channel_urls_carry_the_request_in_the_zlib_format() {
        let message = message("mlee7", "ST-5-x-node1");
        for (url, prefix, suffix) in [
            ("https://a.edu/x", "https://a.edu/x?callback=castor&", ""),
            (
                "https://a.edu/x?y=1#z",
                "https://a.edu/x?y=1&callback=castor&",
                "#z",
            ),
        ] {
            let front = message.front_channel_url(url);
            assert!(
                front.starts_with(prefix) && front.ends_with(suffix),
                "{front}"
            );
            assert!(front.contains("&_=1795195860123"), "{front}");
            let (_, query) = front.split_once('?').unwrap();
            let query = query.split('#').next().unwrap();
            let form = form::Form::parse(query.as_bytes()).unwrap();
            let compressed = form.single("logoutRequest").unwrap().unwrap();
            let bytes = STANDARD.decode(compressed).unwrap();
            assert_eq!((bytes[0] & 0x0f, bytes[0] >> 4), (8, 7), "RFC 1950, 2.2");
            let request = decompress_to_vec_zlib(&bytes).unwrap();
            assert_eq!(request, message.xml().as_bytes());
        }
    }
}
