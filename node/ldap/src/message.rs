//! Writes and reads the LDAP messages that this client needs (RFC 4511 4).

use zeroize::Zeroizing;

use castor_ldap_syntax::ber::{
    BOOLEAN, ENUMERATED, INTEGER, Malformed, OCTETS, Reader, SEQUENCE, SET, Writer,
};
use castor_ldap_syntax::filter::{Template, Values};

/// Password policy (draft-behera-ldap-password-policy 6.1).
pub(crate) const POLICY: &str = "1.3.6.1.4.1.42.2.27.8.5.1";
/// Results in pages (RFC 2696).
const PAGES: &str = "1.2.840.113556.1.4.319";
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
/// "Who am I?" (RFC 4532).
const WHO_AM_I: &str = "1.3.6.1.4.1.4203.1.11.3";
/// Password modify (RFC 3062).
const NEW_PASSWORD: &str = "1.3.6.1.4.1.4203.1.11.1";

/// Longest message text of a server that is kept.
const SAYS_MAX: usize = 1_000;

/// Space for everything around the parts of a request.
const FRAME: usize = 256;

/// How far below its base a search looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Scope {
    /// The entry itself.
    Base = 0,
    /// The entries directly below.
    One = 1,
    /// The entry itself and all entries below.
    #[default]
    Subtree = 2,
}

/// A search.
#[derive(Debug)]
pub(crate) struct Search<'a> {
    pub(crate) base: &'a str,
    pub(crate) scope: Scope,
    pub(crate) filter: &'a Template,
    pub(crate) values: Values<'a>,
    pub(crate) attributes: &'a [String],
    /// Number of entries in one answer, and the position; the server may return fewer.
    pub(crate) page: Option<(u16, &'a [u8])>,
    /// A larger number of entries is an error of the server; 0 means no limit.
    pub(crate) at_most: u16,
}

/// An entry of the directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its name.
    pub dn: String,
    /// Its attributes, spelt as in the directory.
    pub attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl Entry {
    /// The values of an attribute; upper and lower case of its name make no difference.
    pub fn values(&self, name: &str) -> &[Vec<u8>] {
        let named = |(attribute, _): &&(String, _)| attribute.eq_ignore_ascii_case(name);
        let found = self.attributes.iter().find(named);
        found.map_or(&[], |(_, values)| values)
    }

    /// The first value of an attribute, as text.
    pub fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.values(name).first()?).ok()
    }
}

/// The result of an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// RFC 4511, appendix A.
    pub code: u32,
    /// The server's message.
    pub says: String,
    /// Controls: name and value.
    pub controls: Vec<(String, Vec<u8>)>,
    /// The answer of an extended operation.
    pub(crate) value: Option<Vec<u8>>,
}

impl Outcome {
    /// The value of a control.
    pub(crate) fn control(&self, name: &str) -> Option<&[u8]> {
        let found = self.controls.iter().find(|(control, _)| control == name);
        found.map(|(_, value)| value.as_slice())
    }

    /// The position of the next page; `None` after the last one.
    pub(crate) fn next_page(&self) -> Option<Vec<u8>> {
        let mut page = Reader::new(self.control(PAGES)?).inside(SEQUENCE).ok()?;
        page.integer(INTEGER).ok()?;
        let cookie = page.element(OCTETS).ok()?;
        (!cookie.is_empty()).then(|| cookie.to_vec())
    }
}

/// One message of a server.
#[derive(Debug)]
pub(crate) enum Answer {
    Entry(Entry),
    /// A reference to another server, which is never followed.
    Reference,
    Done(Outcome),
}

/// Reads a whole message: its number and its contents.
pub(crate) fn read(message: &[u8]) -> Result<(i64, Answer), Malformed> {
    let mut message = Reader::new(message).inside(SEQUENCE)?;
    let number = message.integer(INTEGER)?;
    let (tag, body) = message.next_element()?;
    let body = Reader::new(body);
    let answer = match tag {
        0x64 => Answer::Entry(entry(body)?),
        0x73 => Answer::Reference,
        // Bind, search, modify and extended operation.
        0x61 | 0x65 | 0x67 | 0x78 => Answer::Done(outcome(body, message)?),
        _ => return Err(Malformed),
    };
    Ok((number, answer))
}

fn entry(mut body: Reader<'_>) -> Result<Entry, Malformed> {
    let dn = body.text(OCTETS)?;
    let mut list = body.inside(SEQUENCE)?;
    let mut attributes = Vec::new();
    while !list.is_empty() {
        let mut attribute = list.inside(SEQUENCE)?;
        let name = attribute.text(OCTETS)?;
        let mut set = attribute.inside(SET)?;
        let mut values = Vec::new();
        while !set.is_empty() {
            values.push(set.element(OCTETS)?.to_vec());
        }
        attributes.push((name, values));
    }
    Ok(Entry { dn, attributes })
}

fn outcome(mut body: Reader<'_>, mut after: Reader<'_>) -> Result<Outcome, Malformed> {
    let code = u32::try_from(body.integer(ENUMERATED)?).map_err(|_| Malformed)?;
    body.element(OCTETS)?;
    let says = String::from_utf8_lossy(body.element(OCTETS)?);
    let says = says.chars().take(SAYS_MAX).collect();
    let mut value = None;
    while !body.is_empty() {
        if let (0x8b, found) = body.next_element()? {
            value = Some(found.to_vec());
        }
    }
    let mut controls = Vec::new();
    if let Some(list) = after.optional(0xa0)? {
        let mut list = Reader::new(list);
        while !list.is_empty() {
            let mut control = list.inside(SEQUENCE)?;
            let name = control.text(OCTETS)?;
            control.optional(BOOLEAN)?;
            let value = control.optional(OCTETS)?.unwrap_or_default();
            controls.push((name, value.to_vec()));
        }
    }
    Ok(Outcome {
        code,
        says,
        controls,
        value,
    })
}

fn request(
    number: i32,
    room: usize,
    tag: u8,
    body: impl FnOnce(&mut Writer),
    controls: impl FnOnce(&mut Writer),
) -> Zeroizing<Vec<u8>> {
    let mut writer = Writer::with_room(room + FRAME);
    writer.nested(SEQUENCE, |message| {
        message.integer(INTEGER, number.into());
        message.nested(tag, body);
        controls(message);
    });
    writer.finish()
}

pub(crate) fn bind(number: i32, name: &str, password: &str) -> Zeroizing<Vec<u8>> {
    let body = |bind: &mut Writer| {
        bind.integer(INTEGER, 3);
        bind.put(OCTETS, name.as_bytes());
        bind.put(0x80, password.as_bytes());
    };
    request(
        number,
        name.len() + password.len(),
        0x60,
        body,
        wants_policy,
    )
}

/// Asks for the information of the password policy.
fn wants_policy(message: &mut Writer) {
    message.nested(0xa0, |controls| {
        controls.nested(SEQUENCE, |control| control.put(OCTETS, POLICY.as_bytes()));
    });
}

pub(crate) fn search(number: i32, search: &Search<'_>) -> Zeroizing<Vec<u8>> {
    let body = |out: &mut Writer| {
        out.put(OCTETS, search.base.as_bytes());
        out.integer(ENUMERATED, search.scope as i64);
        // Aliases are followed everywhere.
        out.integer(ENUMERATED, 3);
        out.integer(INTEGER, search.at_most.into());
        out.integer(INTEGER, 0);
        out.boolean(false);
        search.filter.write(out, &search.values);
        out.nested(SEQUENCE, |names| {
            for name in search.attributes {
                names.put(OCTETS, name.as_bytes());
            }
        });
    };
    let in_pages = |message: &mut Writer| {
        let Some((size, cookie)) = search.page else {
            return;
        };
        let mut value = Writer::with_room(cookie.len() + 16);
        value.nested(SEQUENCE, |page| {
            page.integer(INTEGER, size.into());
            page.put(OCTETS, cookie);
        });
        let value = value.finish();
        message.nested(0xa0, |controls| {
            controls.nested(SEQUENCE, |control| {
                control.put(OCTETS, PAGES.as_bytes());
                control.put(OCTETS, &value);
            });
        });
    };
    request(number, 1_024, 0x63, body, in_pages)
}

pub(crate) fn start_tls(number: i32) -> Zeroizing<Vec<u8>> {
    extended(number, START_TLS)
}

pub(crate) fn who_am_i(number: i32) -> Zeroizing<Vec<u8>> {
    extended(number, WHO_AM_I)
}

fn extended(number: i32, operation: &str) -> Zeroizing<Vec<u8>> {
    let body = |out: &mut Writer| out.put(0x80, operation.as_bytes());
    request(number, 64, 0x77, body, |_| ())
}

/// Removes one value of an attribute and adds another one; either can be missing.
pub(crate) fn exchange(
    number: i32,
    dn: &str,
    attribute: &str,
    old: &[u8],
    new: &[u8],
) -> Zeroizing<Vec<u8>> {
    let body = |out: &mut Writer| {
        out.put(OCTETS, dn.as_bytes());
        out.nested(SEQUENCE, |changes| {
            for (what, value) in [(1, old), (0, new)] {
                changes.nested(SEQUENCE, |change| {
                    change.integer(ENUMERATED, what);
                    change.nested(SEQUENCE, |changed| {
                        changed.put(OCTETS, attribute.as_bytes());
                        changed.nested(SET, |values| values.put(OCTETS, value));
                    });
                });
            }
        });
    };
    let room = dn.len() + 2 * attribute.len() + old.len() + new.len();
    request(number, room, 0x66, body, |_| ())
}

/// Changes the password of an entry, or, without one, of the account of this connection.
pub(crate) fn new_password(
    number: i32,
    dn: Option<&str>,
    old: &str,
    new: &str,
) -> Zeroizing<Vec<u8>> {
    let body = |out: &mut Writer| {
        out.put(0x80, NEW_PASSWORD.as_bytes());
        out.nested(0x81, |value| {
            value.nested(SEQUENCE, |value| {
                if let Some(dn) = dn {
                    value.put(0x80, dn.as_bytes());
                }
                value.put(0x81, old.as_bytes());
                value.put(0x82, new.as_bytes());
            });
        });
    };
    let room = dn.map_or(0, str::len) + old.len() + new.len();
    request(number, room, 0x77, body, wants_policy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_is_written_as_the_standard_says() {
        let bytes = bind(1, "cn=a", "pw");
        let expected = [
            0x30, 0x31, 0x02, 0x01, 0x01, 0x60, 0x0d, 0x02, 0x01, 0x03, 0x04, 0x04, b'c', b'n',
            b'=', b'a', 0x80, 0x02, b'p', b'w', 0xa0, 0x1d, 0x30, 0x1b, 0x04, 0x19,
        ];
        assert_eq!(bytes.get(..expected.len()), Some(&expected[..]));
        assert!(bytes.ends_with(POLICY.as_bytes()));
    }

    #[test]
    fn a_new_password_is_written_as_the_standards_say() {
        let bytes = new_password(2, Some("cn=a"), "old", "new");
        let value = b"\x30\x10\x80\x04cn=a\x81\x03old\x82\x03new";
        let request = [
            &b"\x02\x01\x02\x77\x2d\x80\x17"[..],
            NEW_PASSWORD.as_bytes(),
            b"\x81\x12",
            value,
            b"\xa0",
        ];
        assert!(bytes[2..].starts_with(&request.concat()), "{bytes:x?}");

        let bytes = exchange(3, "cn=a", "pw", b"old", b"new");
        let change = |what| {
            [
                &b"\x30\x10\x0a\x01"[..],
                &[what],
                b"\x30\x0b\x04\x02pw\x31\x05\x04\x03",
            ]
            .concat()
        };
        let request = [
            &b"\x30\x31\x02\x01\x03\x66\x2c\x04\x04cn=a\x30\x24"[..],
            &change(1),
            b"old",
            &change(0),
            b"new",
        ];
        assert_eq!(*bytes, request.concat());
    }

    #[test]
    fn answers_are_read() {
        let done = [
            0x30, 0x11, 0x02, 0x01, 0x02, 0x61, 0x0c, 0x0a, 0x01, 0x31, 0x04, 0x00, 0x04, 0x05,
            b'w', b'r', b'o', b'n', b'g',
        ];
        let Ok((2, Answer::Done(outcome))) = read(&done) else {
            panic!("not read");
        };
        assert_eq!((outcome.code, outcome.says.as_str()), (49, "wrong"));
        for cut in 0..done.len() {
            assert!(read(&done[..cut]).is_err(), "{cut}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_answer_panics(mut bytes: Vec<u8>) {
            let _ = read(&bytes);
            // As a complete message that is too short for its contents.
            bytes.truncate(100);
            let mut framed = Writer::with_room(200);
            framed.nested(SEQUENCE, |message| {
                message.integer(INTEGER, 1);
                for tag in [0x64, 0x61] {
                    message.put(tag, &bytes);
                }
            });
            let _ = read(&framed.finish());
        }
    }
}
