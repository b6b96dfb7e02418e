//! The SOAP response of `/samlValidate` (SAML 1.1).
//!
//! Like the XML of CAS 2 and 3, it is written by hand, because clients depend on more than the
//! schema. The prefixes are those that clients expect, and there is no white space around values.
//! Without attributes there is no `AttributeStatement`.

use std::fmt::Write as _;

use super::xml::escape;
use crate::outcome::{
    AUTHENTICATION_DATE, AuthenticationFacts, LONG_TERM, NEW_LOGIN, ValidationOutcome,
    ValidationSuccess,
};

const ENVELOPE: &str = "http://schemas.xmlsoap.org/soap/envelope/";
const PROTOCOL: &str = "urn:oasis:names:tc:SAML:1.0:protocol";
const ASSERTION: &str = "urn:oasis:names:tc:SAML:1.0:assertion";
const PASSWORD_METHOD: &str = "urn:oasis:names:tc:SAML:1.0:am:password";
/// Apereo CAS repeats the statement's `AuthenticationMethod` in this attribute.
const METHOD_ATTRIBUTE: &str = "samlAuthenticationStatementAuthMethod";

/// The parts of a response that do not depend on the result.
#[derive(Debug, Clone)]
pub struct Saml1ResponseParams<'a> {
    /// Id of the request, if it has one.
    pub in_response_to: Option<&'a str>,
    /// Id of the response, an XML name.
    pub response_id: &'a str,
    /// Id of the assertion, an XML name.
    pub assertion_id: &'a str,
    /// The issuer of the assertion.
    pub issuer: &'a str,
    /// The service that the assertion is for.
    pub audience: &'a str,
    /// Namespace of the attribute names.
    pub attribute_namespace: &'a str,
    /// The current time, in UTC as ISO 8601.
    pub issue_instant: &'a str,
    /// Start of the validity of the assertion.
    pub not_before: &'a str,
    /// End of the validity of the assertion.
    pub not_after: &'a str,
}

/// Serializes the result of a validation.
pub fn write(outcome: &ValidationOutcome, params: &Saml1ResponseParams<'_>) -> String {
    let mut out = String::with_capacity(2048);
    let _ = write!(
        out,
        "<SOAP-ENV:Envelope xmlns:SOAP-ENV=\"{ENVELOPE}\"><SOAP-ENV:Body>\
         <saml1p:Response xmlns:saml1p=\"{PROTOCOL}\" MajorVersion=\"1\" MinorVersion=\"1\" \
         ResponseID=\"{}\" IssueInstant=\"{}\"",
        params.response_id, params.issue_instant
    );
    write_xml_attribute(&mut out, "Recipient", params.audience);
    if let Some(id) = params.in_response_to {
        write_xml_attribute(&mut out, "InResponseTo", id);
    }
    out.push('>');
    match outcome {
        ValidationOutcome::Success(success) => {
            out.push_str(
                "<saml1p:Status><saml1p:StatusCode Value=\"saml1p:Success\"/></saml1p:Status>",
            );
            write_assertion(&mut out, success, params);
        }
        ValidationOutcome::Failure(failure) => {
            out.push_str(
                "<saml1p:Status><saml1p:StatusCode Value=\"saml1p:RequestDenied\"/>\
                 <saml1p:StatusMessage>",
            );
            escape(&mut out, &failure.text);
            out.push_str("</saml1p:StatusMessage></saml1p:Status>");
        }
    }
    out.push_str("</saml1p:Response></SOAP-ENV:Body></SOAP-ENV:Envelope>");
    out
}

fn write_assertion(
    out: &mut String,
    success: &ValidationSuccess,
    params: &Saml1ResponseParams<'_>,
) {
    let _ = write!(
        out,
        "<saml1:Assertion xmlns:saml1=\"{ASSERTION}\" AssertionID=\"{}\" IssueInstant=\"{}\" \
         MajorVersion=\"1\" MinorVersion=\"1\"",
        params.assertion_id, params.issue_instant
    );
    write_xml_attribute(out, "Issuer", params.issuer);
    let _ = write!(
        out,
        "><saml1:Conditions NotBefore=\"{}\" NotOnOrAfter=\"{}\">\
         <saml1:AudienceRestrictionCondition><saml1:Audience>",
        params.not_before, params.not_after
    );
    escape(out, params.audience);
    let _ = write!(
        out,
        "</saml1:Audience></saml1:AudienceRestrictionCondition></saml1:Conditions>\
         <saml1:AuthenticationStatement AuthenticationInstant=\"{}\" \
         AuthenticationMethod=\"{PASSWORD_METHOD}\">",
        success.authenticated_at
    );
    write_subject(out, &success.user);
    out.push_str("</saml1:AuthenticationStatement>");
    if success.facts.is_some() || !success.attributes.is_empty() {
        out.push_str("<saml1:AttributeStatement>");
        write_subject(out, &success.user);
        for (name, values) in success.user_attributes() {
            if success.facts.is_none() || !name.eq_ignore_ascii_case(METHOD_ATTRIBUTE) {
                write_saml_attribute(out, name, values.iter().map(String::as_str), params);
            }
        }
        if let Some(facts) = &success.facts {
            write_facts(out, &success.authenticated_at, facts, params);
        }
        out.push_str("</saml1:AttributeStatement>");
    }
    out.push_str("</saml1:Assertion>");
}

fn write_facts(
    out: &mut String,
    authenticated_at: &str,
    facts: &AuthenticationFacts,
    params: &Saml1ResponseParams<'_>,
) {
    let new_login = if facts.new_login { "true" } else { "false" };
    write_saml_attribute(out, AUTHENTICATION_DATE, [authenticated_at], params);
    write_saml_attribute(out, NEW_LOGIN, [new_login], params);
    // Some clients take the presence of this attribute for a remember-me session.
    if facts.long_term {
        write_saml_attribute(out, LONG_TERM, ["true"], params);
    }

    for (name, values) in facts.credential_attributes() {
        write_saml_attribute(out, name, values, params);
    }
    write_saml_attribute(out, METHOD_ATTRIBUTE, [PASSWORD_METHOD], params);
}

fn write_subject(out: &mut String, user: &str) {
    out.push_str("<saml1:Subject><saml1:NameIdentifier>");
    escape(out, user.trim());
    out.push_str(
        "</saml1:NameIdentifier><saml1:SubjectConfirmation><saml1:ConfirmationMethod>\
         urn:oasis:names:tc:SAML:1.0:cm:artifact</saml1:ConfirmationMethod>\
         </saml1:SubjectConfirmation></saml1:Subject>",
    );
}

fn write_saml_attribute<'a>(
    out: &mut String,
    name: &str,
    values: impl IntoIterator<Item = &'a str>,
    params: &Saml1ResponseParams<'_>,
) {
    out.push_str("<saml1:Attribute");
    write_xml_attribute(out, "AttributeName", name);
    write_xml_attribute(out, "AttributeNamespace", params.attribute_namespace);
    out.push('>');
    for value in values {
        out.push_str("<saml1:AttributeValue>");
        escape(out, value.trim());
        out.push_str("</saml1:AttributeValue>");
    }
    out.push_str("</saml1:Attribute>");
}

/// Writes an XML attribute. Control characters are replaced with spaces, as XML parsers do with
/// line breaks and tabs in attributes.
fn write_xml_attribute(out: &mut String, name: &str, value: &str) {
    let _ = write!(out, " {name}=\"");
    let sanitized: String = value
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    escape(out, &sanitized);
    out.push('"');
}
