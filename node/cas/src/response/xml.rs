//! The XML of `/serviceValidate` and `/p3/serviceValidate`.
//!
//! Written by hand, because clients depend on more than the schema: the prefix is `cas`, `authenticationSuccess` has no
//! attribute, there is no white space around values, and each attribute value has an element of its own. Characters
//! that XML does not allow are left out of values and encoded in names.

use std::borrow::Cow;
use std::fmt::Write as _;

use crate::outcome::{
    AUTHENTICATION_DATE, AuthenticationFacts, CasFailure, LONG_TERM, NEW_LOGIN, ProxyOutcome,
    ValidationOutcome, ValidationSuccess,
};
use castor_proto::text::all_bytes;

/// Serializes the result of a validation.
pub fn write(outcome: &ValidationOutcome) -> String {
    document(|out| match outcome {
        ValidationOutcome::Success(success) => write_success(out, success),
        ValidationOutcome::Failure(failure) => write_failure(out, "authenticationFailure", failure),
    })
}

/// Serializes the result of a request for a proxy ticket.
pub fn write_proxy(outcome: &ProxyOutcome) -> String {
    document(|out| match outcome {
        ProxyOutcome::Success(ticket) => {
            out.push_str("  <cas:proxySuccess>\n");
            write_element(out, "    ", "proxyTicket", ticket);
            out.push_str("  </cas:proxySuccess>\n");
        }
        ProxyOutcome::Failure(failure) => write_failure(out, "proxyFailure", failure),
    })
}

fn document(body: impl FnOnce(&mut String)) -> String {
    let mut out = String::with_capacity(1536);
    out.push_str("<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>\n");
    body(&mut out);
    out.push_str("</cas:serviceResponse>\n");
    out
}

fn write_failure(out: &mut String, name: &str, failure: &CasFailure) {
    let code = failure.code.as_str();
    let _ = write!(out, "  <cas:{name} code=\"{code}\">");
    escape(out, &failure.text);
    let _ = writeln!(out, "</cas:{name}>");
}

fn write_success(out: &mut String, success: &ValidationSuccess) {
    out.push_str("  <cas:authenticationSuccess>\n");
    write_element(out, "    ", "user", &success.user);
    if success.facts.is_some() || !success.attributes.is_empty() {
        out.push_str("    <cas:attributes>\n");
        if let Some(facts) = &success.facts {
            write_facts(out, &success.authenticated_at, facts);
        }
        for (name, values) in success.user_attributes() {
            let name = element_name(name);
            for value in values {
                write_element(out, "      ", &name, value);
            }
        }
        out.push_str("    </cas:attributes>\n");
    }
    if let Some(iou) = &success.pgt_iou {
        write_element(out, "    ", "proxyGrantingTicket", iou);
    }
    if !success.proxies.is_empty() {
        out.push_str("    <cas:proxies>\n");
        for proxy in &success.proxies {
            write_element(out, "      ", "proxy", proxy);
        }
        out.push_str("    </cas:proxies>\n");
    }
    out.push_str("  </cas:authenticationSuccess>\n");
}

fn write_facts(out: &mut String, authenticated_at: &str, facts: &AuthenticationFacts) {
    let bool_text = |flag: bool| if flag { "true" } else { "false" };
    write_element(out, "      ", AUTHENTICATION_DATE, authenticated_at);
    write_element(out, "      ", LONG_TERM, bool_text(facts.long_term));
    write_element(out, "      ", NEW_LOGIN, bool_text(facts.new_login));

    for (name, values) in facts.credential_attributes() {
        for value in values {
            write_element(out, "      ", name, value);
        }
    }
}

fn write_element(out: &mut String, indent: &str, name: &str, value: &str) {
    for part in [indent, "<cas:", name, ">"] {
        out.push_str(part);
    }
    escape(out, value.trim());
    for part in ["</cas:", name, ">\n"] {
        out.push_str(part);
    }
}

pub(super) fn escape(out: &mut String, text: &str) {
    let is_plain = |byte| matches!(byte, b' '..=b'~') & !matches!(byte, b'&' | b'<' | b'>' | b'"');
    if all_bytes(text, is_plain) {
        return out.push_str(text);
    }
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            // XML parsers read a literal carriage return as a line feed, so it is escaped.
            '\r' => out.push_str("&#13;"),
            c if is_xml_char(c) => out.push(c),
            _ => {}
        }
    }
}

/// Returns whether XML 1.0 allows a character.
fn is_xml_char(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..)
}

/// Converts an attribute name to an element name. An invalid name becomes `_` followed by its bytes
/// in hexadecimal, as Apereo CAS does for names with `:` or `@`.
fn element_name(name: &str) -> Cow<'_, str> {
    let mut chars = name.chars();
    let has_valid_start = chars.next().is_some_and(|c| c.is_alphabetic() || c == '_');
    let valid =
        has_valid_start && chars.all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'));
    if valid && name.is_ascii() {
        return Cow::Borrowed(name);
    }
    let mut encoded = vec![b'_'; 1 + 2 * name.len()];
    // The length fits, and the digits are ASCII.
    let _ = hex::encode_to_slice(name, &mut encoded[1..]);
    Cow::Owned(String::from_utf8(encoded).unwrap_or_default())
}
