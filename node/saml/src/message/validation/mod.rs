//! Validates a `Response` in the SP role.
//!
//! An assertion is accepted only if the IdP signed it or the enclosing response, it is addressed to
//! this SP and URL, it is currently valid, and it answers a pending request. Unsigned content can
//! only cause a rejection. The caller keeps track of pending requests. Encrypted attributes are not
//! supported.

#[cfg(test)]
mod tests;

use jiff::{SignedDuration, Timestamp};

use super::{NameId, SamlMessageError, SamlStatus, SamlStatusCode, parse_time_attribute};
use crate::decryption::{CbcPolicy, Decrypter};
use crate::keys::{Certificate, SamlCredential};
use crate::namespace::{ASSERTION, PROTOCOL};
use crate::signature::{self, Sha1Policy, check_unique_ids, is_signed, verify};
use crate::xml::{self, Element};

const BEARER: &str = "urn:oasis:names:tc:SAML:2.0:cm:bearer";
/// The conditions that the standard defines. Any other condition invalidates the assertion.
const KNOWN_CONDITIONS: [&str; 3] = ["AudienceRestriction", "OneTimeUse", "ProxyRestriction"];

/// Why a response is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseValidationError {
    #[error(transparent)]
    Message(#[from] SamlMessageError),
    #[error(transparent)]
    Xml(#[from] xml::XmlError),
    #[error(transparent)]
    Signature(#[from] signature::XmlSignatureError),
    #[error("the response must have exactly one assertion, directly inside it")]
    AssertionCount,
    #[error("the response is from another identity provider")]
    WrongIssuer,
    #[error("the response is for another URL")]
    WrongDestination,
    #[error("the response is for another audience")]
    WrongAudience,
    /// Holds our time minus the assertion's issue instant, in seconds.
    #[error(
        "the message is expired or not yet valid, and this node's clock differs from its \
         timestamp by {0:+} s; start again, and check the clocks"
    )]
    InvalidTime(i64),
    #[error("the response does not match a pending request; start again")]
    UnknownRequest,
    /// *Security*: an error status needs no signature, so its content is untrusted.
    #[error("the identity provider did not authenticate the user: {0}")]
    ErrorStatus(SamlStatus),
}

impl ResponseValidationError {
    /// Returns whether no known key verifies the signature, in which case newer metadata might
    /// help.
    pub fn is_unknown_key(&self) -> bool {
        use signature::XmlSignatureError::{Invalid, NoCertificate};
        matches!(self, Self::Signature(Invalid | NoCertificate))
    }
}

/// The values that a response is validated against.
#[derive(Clone, Copy, Debug)]
pub struct ResponseExpectations<'a> {
    /// The entity id of the identity provider.
    pub issuer: &'a str,
    /// The IdP's signing certificates.
    pub certificates: &'a [Certificate],
    /// The URL that received the response.
    pub destination: &'a str,
    /// The entity id of the SP.
    pub audience: &'a str,
    pub now: Timestamp,
    /// How far the clock of the identity provider may be ahead or behind.
    pub skew: SignedDuration,
    /// The SP's decryption keys. Put the most commonly used one first.
    pub keys: &'a [SamlCredential],
}

/// The content of an accepted assertion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedAssertion {
    /// Includes the IdP's qualifiers, which logout needs. The value is never empty.
    pub name_id: Option<NameId>,
    /// Identifies the session in logout requests.
    pub session_index: Option<String>,
    /// When the user authenticated.
    pub authn_instant: Timestamp,
    /// The URI of the authentication context class. Empty if the assertion has none.
    pub authn_context: String,
    /// Names and values. A value that is a `NameID` becomes `issuer!audience!value`.
    pub attributes: Vec<(String, Vec<String>)>,
    /// `FriendlyName` and `Name` of the attributes that have both.
    pub friendly_names: Vec<(String, String)>,
}

impl ValidatedAssertion {
    /// Validates a response and extracts its assertion.
    ///
    /// After all other checks have passed, `consume_request` is called with the id of the request.
    /// It removes the request and returns whether it was pending.
    ///
    /// *Security*: `consume_request` must return true at most once per request, or a response can
    /// be replayed.
    ///
    /// # Errors
    ///
    /// Returns the error of the first check that fails.
    pub fn from_response(
        response: &Element,
        expected: &ResponseExpectations<'_>,
        consume_request: impl FnOnce(&str) -> bool,
    ) -> Result<Self, ResponseValidationError> {
        expected.check_response(response)?;
        let mut decrypter = Decrypter::new(expected.keys);
        let mut assertion = single_assertion(response)?;
        let decrypted;
        if assertion.is(ASSERTION, "EncryptedAssertion") {
            let cbc = if is_signed(response) {
                CbcPolicy::Allow
            } else {
                CbcPolicy::Deny
            };
            // Report a wrong issuer as a decryption failure. Otherwise a federation member could
            // test whether another member's ciphertext still decrypts after a modification.
            decrypted = decrypter
                .decrypt(assertion, "Assertion", cbc)
                .filter(|assertion| expected.check_issuer(assertion).is_ok())
                .ok_or(SamlMessageError::Decryption)?;
            assertion = &decrypted;
            check_unique_ids(response.subtree().chain(assertion.subtree()))?;
            if count_assertions(assertion) != 1 {
                return Err(ResponseValidationError::AssertionCount);
            }
        }
        if is_signed(assertion) || !is_signed(response) {
            verify(assertion, expected.certificates, Sha1Policy::Deny)?;
        }
        let request_id = expected.check_assertion(assertion, response.attribute("InResponseTo"))?;
        let validated = Self::parse(assertion, expected, &mut decrypter)?;
        if consume_request(request_id) {
            Ok(validated)
        } else {
            Err(ResponseValidationError::UnknownRequest)
        }
    }

    /// Reads an assertion that a verified signature covers.
    fn parse(
        assertion: &Element,
        expected: &ResponseExpectations<'_>,
        decrypter: &mut Decrypter<'_>,
    ) -> Result<Self, SamlMessageError> {
        let statement = assertion.children(ASSERTION, "AuthnStatement").next();
        let statement = statement.ok_or_else(|| assertion.missing_error("AuthnStatement"))?;
        let class = match statement.child(ASSERTION, "AuthnContext")? {
            Some(context) => context.child(ASSERTION, "AuthnContextClassRef")?,
            None => None,
        };
        let instant = parse_time_attribute(statement, "AuthnInstant")?;
        let subject = assertion.required_child(ASSERTION, "Subject")?;
        let name_id = NameId::parse_child(subject, decrypter, CbcPolicy::Allow)?;
        let (mut attributes, mut friendly_names) = (Vec::new(), Vec::new());
        let statements = assertion.children(ASSERTION, "AttributeStatement");
        for attribute in statements.flat_map(|child| child.children(ASSERTION, "Attribute")) {
            let name = attribute.required_attribute("Name")?;
            let values = attribute.children(ASSERTION, "AttributeValue");
            let values = values.filter_map(|value| expected.attribute_value(value));
            attributes.push((name.to_owned(), values.collect()));
            if let Some(friendly) = attribute.attribute("FriendlyName") {
                friendly_names.push((friendly.to_owned(), name.to_owned()));
            }
        }
        Ok(Self {
            name_id: name_id.filter(|name| !name.value.is_empty()),
            session_index: statement.attribute("SessionIndex").map(str::to_owned),
            authn_instant: instant.ok_or(SamlMessageError::InvalidValue("AuthnInstant"))?,
            authn_context: class.map_or(Ok(""), Element::text)?.to_owned(),
            attributes,
            friendly_names,
        })
    }
}

impl ResponseExpectations<'_> {
    /// Checks the response element, including its signature if it has one.
    fn check_response(&self, response: &Element) -> Result<(), ResponseValidationError> {
        if !response.is(PROTOCOL, "Response") {
            return Err(SamlMessageError::UnexpectedType.into());
        }
        check_version(response)?;
        check_unique_ids(response.subtree())?;
        if is_signed(response) {
            verify(response, self.certificates, Sha1Policy::Deny)?;
        }
        let status = SamlStatus::parse(response)?;
        // The standard requires the issuer and the destination only in a signed response. Entra
        // ID's error responses have no destination.
        let is_strict = is_signed(response) && status.code == SamlStatusCode::Success;
        if is_strict || response.child(ASSERTION, "Issuer")?.is_some() {
            self.check_issuer(response)?;
        }
        let destination = response.attribute("Destination");
        if destination.map_or(is_strict, |url| url != self.destination) {
            return Err(ResponseValidationError::WrongDestination);
        }
        match status.code {
            SamlStatusCode::Success => Ok(()),
            _ => Err(ResponseValidationError::ErrorStatus(status)),
        }
    }

    fn check_issuer(&self, parent: &Element) -> Result<(), ResponseValidationError> {
        if parent.required_child(ASSERTION, "Issuer")?.text()? == self.issuer {
            Ok(())
        } else {
            Err(ResponseValidationError::WrongIssuer)
        }
    }

    /// Returns the id of the request that the assertion answers. `in_response_to` comes from the
    /// enclosing response.
    fn check_assertion<'e>(
        &self,
        assertion: &'e Element,
        in_response_to: Option<&str>,
    ) -> Result<&'e str, ResponseValidationError> {
        check_version(assertion)?;
        self.check_issuer(assertion)?;
        let issued_at = parse_time_attribute(assertion, "IssueInstant")?
            .ok_or(SamlMessageError::InvalidValue("IssueInstant"))?;
        let request_id = self.check_subject(
            assertion.required_child(ASSERTION, "Subject")?,
            in_response_to,
            issued_at,
        )?;
        let conditions = assertion.required_child(ASSERTION, "Conditions")?;
        self.check_conditions(conditions)?;
        self.check_time(conditions, "NotOnOrAfter", issued_at)?;
        for statement in assertion.children(ASSERTION, "AuthnStatement") {
            self.check_time(statement, "SessionNotOnOrAfter", issued_at)?;
        }
        Ok(request_id)
    }

    /// One valid bearer confirmation is enough. If there is none, returns the first one's error.
    fn check_subject<'e>(
        &self,
        subject: &'e Element,
        in_response_to: Option<&str>,
        issued_at: Timestamp,
    ) -> Result<&'e str, ResponseValidationError> {
        let confirmations = subject.children(ASSERTION, "SubjectConfirmation");
        let bearers = confirmations.filter(|child| child.attribute("Method") == Some(BEARER));
        let results = bearers.map(|bearer| self.check_bearer(bearer, in_response_to, issued_at));
        let best = results.min_by_key(Result::is_err);
        best.ok_or(SamlMessageError::InvalidValue("SubjectConfirmation"))?
    }

    /// Checks the recipient, request id and validity period of a bearer confirmation.
    fn check_bearer<'e>(
        &self,
        bearer: &'e Element,
        in_response_to: Option<&str>,
        issued_at: Timestamp,
    ) -> Result<&'e str, ResponseValidationError> {
        let data = bearer.required_child(ASSERTION, "SubjectConfirmationData")?;
        if data.attribute("Recipient") != Some(self.destination) {
            return Err(ResponseValidationError::WrongDestination);
        }
        let request_id = data.attribute("InResponseTo");
        let request_id = request_id.filter(|id| {
            !id.is_empty() && in_response_to.is_none_or(|in_response_to| in_response_to == *id)
        });
        let request_id = request_id.ok_or(ResponseValidationError::UnknownRequest)?;
        // Without an expiry, the response could be used forever.
        data.required_attribute("NotOnOrAfter")?;
        self.check_time(data, "NotOnOrAfter", issued_at)?;
        Ok(request_id)
    }

    fn check_conditions(&self, conditions: &Element) -> Result<(), ResponseValidationError> {
        let is_standard = |condition: &Element| {
            KNOWN_CONDITIONS
                .iter()
                .any(|name| condition.is(ASSERTION, name))
        };
        if !conditions.elements().all(is_standard) {
            return Err(SamlMessageError::InvalidValue("Conditions").into());
        }
        let mut restrictions = conditions
            .children(ASSERTION, "AudienceRestriction")
            .peekable();
        let includes_us = |restriction: &Element| {
            let mut audiences = restriction.children(ASSERTION, "Audience");
            audiences.any(|audience| audience.text() == Ok(self.audience))
        };
        // Several restrictions must all be met.
        if restrictions.peek().is_some() && restrictions.all(includes_us) {
            Ok(())
        } else {
            Err(ResponseValidationError::WrongAudience)
        }
    }

    /// Checks that the current time is between the element's `NotBefore` and the attribute named by
    /// `end`.
    fn check_time(
        &self,
        element: &Element,
        end: &'static str,
        issued_at: Timestamp,
    ) -> Result<(), ResponseValidationError> {
        let (start, end) = (
            parse_time_attribute(element, "NotBefore")?,
            parse_time_attribute(element, end)?,
        );
        let is_early = start.is_some_and(|start| start.duration_since(self.now) > self.skew);
        let is_late = end.is_some_and(|end| self.now.duration_since(end) >= self.skew);
        if is_early || is_late {
            return Err(ResponseValidationError::InvalidTime(
                self.now.duration_since(issued_at).as_secs(),
            ));
        }
        Ok(())
    }

    /// Returns an `AttributeValue` as a string, or `None` if it is neither text nor a `NameID`.
    fn attribute_value(&self, value: &Element) -> Option<String> {
        if let Ok(text) = value.text() {
            return Some(text.to_owned());
        }
        let name = value
            .required_child(ASSERTION, "NameID")
            .ok()?
            .text()
            .ok()?;
        // Ignore the qualifiers in the message, with which one IdP could impersonate another's
        // users.
        (!name.is_empty()).then(|| format!("{}!{}!{name}", self.issuer, self.audience))
    }
}

fn check_version(element: &Element) -> Result<(), SamlMessageError> {
    match element.required_attribute("Version")? {
        "2.0" => Ok(()),
        _ => Err(SamlMessageError::UnsupportedVersion),
    }
}

/// Rejects a second assertion at any depth, because the signature could cover a different one than
/// we read.
fn single_assertion(response: &Element) -> Result<&Element, ResponseValidationError> {
    let child = response.elements().find(|child| is_assertion(child));
    let assertion = child.filter(|_| count_assertions(response) == 1);
    assertion.ok_or(ResponseValidationError::AssertionCount)
}

fn count_assertions(element: &Element) -> usize {
    element
        .subtree()
        .filter(|child| is_assertion(child))
        .count()
}

fn is_assertion(element: &Element) -> bool {
    element.is(ASSERTION, "Assertion") || element.is(ASSERTION, "EncryptedAssertion")
}
