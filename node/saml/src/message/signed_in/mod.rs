//! The service's side of a sign-in: it accepts the response.
//!
//! Promises: an assertion counts only if the identity provider signed it or the response around it, for this service, at
//! this address, now, and as the answer to an open request. What nobody signed can only lead to a refusal. Does not:
//! remember requests, or read encrypted attributes.

#[cfg(test)]
mod tests;

use jiff::{SignedDuration, Timestamp};

use super::{Code, Error, NameId, Status, read_time};
use crate::decryption::{Cbc, Decrypter};
use crate::keys::{Certificate, Credential};
use crate::namespace::{ASSERTION, PROTOCOL};
use crate::signature::{self, Sha1, check_ids, is_signed, verify};
use crate::xml::{self, Element};

const BEARER: &str = "urn:oasis:names:tc:SAML:2.0:cm:bearer";
/// The conditions of the standard. One that a service does not know makes the assertion worthless.
const CONDITIONS: [&str; 3] = ["AudienceRestriction", "OneTimeUse", "ProxyRestriction"];

/// Why a response does not count.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAccepted {
    #[error(transparent)]
    Message(#[from] Error),
    #[error(transparent)]
    Xml(#[from] xml::Error),
    #[error(transparent)]
    Signature(#[from] signature::Error),
    #[error("the response must have exactly one assertion, directly inside it")]
    Assertions,
    #[error("the response is from another identity provider")]
    Issuer,
    #[error("the response is for another URL")]
    Destination,
    #[error("the response is for another audience")]
    Audience,
    /// Our time less the time at which the sender wrote the message, in seconds.
    #[error(
        "the message is expired or not yet valid, and this node's clock differs from its \
         timestamp by {0:+} s; start again, and check the clocks"
    )]
    Time(i64),
    #[error("the response does not match a pending request; start again")]
    Request,
    /// *Security*: it needs no signature, so anybody may have written it.
    #[error("the identity provider did not authenticate the user: {0}")]
    Refused(Status),
}

impl NotAccepted {
    /// Whether no known key made the signature, so that newer metadata might help.
    pub fn is_unknown_key(&self) -> bool {
        use signature::Error::{Invalid, NoCertificate};
        matches!(self, Self::Signature(Invalid | NoCertificate))
    }
}

/// What a response must fit.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// The entity id of the identity provider.
    pub issuer: &'a str,
    /// Its certificates.
    pub certificates: &'a [Certificate],
    /// The URL that took the response.
    pub destination: &'a str,
    /// The entity id of the service.
    pub audience: &'a str,
    pub now: Timestamp,
    /// How far the clock of the identity provider may be ahead or behind.
    pub skew: SignedDuration,
    /// The keys of the service, which decrypt. Put first the one that most senders use.
    pub keys: &'a [Credential],
}

/// What a service learns from a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedIn {
    /// With the qualifiers that the identity provider wrote, for logout. Never with an empty value.
    pub name_id: Option<NameId>,
    /// Names the session in requests to log out.
    pub session_index: Option<String>,
    /// When the person signed in.
    pub authn_instant: Timestamp,
    /// The URI of the way in which the person signed in. Empty if the assertion has none.
    pub authn_context: String,
    /// Names and values. A value that is a `NameID` becomes `issuer!audience!value`.
    pub attributes: Vec<(String, Vec<String>)>,
    /// `FriendlyName` and `Name` of the attributes that have both.
    pub friendly_names: Vec<(String, String)>,
}

impl SignedIn {
    /// Accepts the root of a message.
    ///
    /// `close` gets the id of the request that the response answers, after everything else is right. It says whether the
    /// request was open, and closes it.
    ///
    /// *Security*: `close` must say yes only once for each request. Otherwise a response can be used again.
    ///
    /// # Errors
    ///
    /// [`NotAccepted`]: nobody is signed in.
    pub fn accept(
        response: &Element,
        expected: &Expected<'_>,
        close: impl FnOnce(&str) -> bool,
    ) -> Result<Self, NotAccepted> {
        expected.check_response(response)?;
        let mut decrypter = Decrypter::new(expected.keys);
        let mut assertion = only_assertion(response)?;
        let decrypted;
        if assertion.is(ASSERTION, "EncryptedAssertion") {
            let cbc = if is_signed(response) {
                Cbc::Accepted
            } else {
                Cbc::Refused
            };
            // One member of a federation shall not learn whether its changes to another's text left that readable.
            decrypted = decrypter
                .decrypt(assertion, "Assertion", cbc)
                .filter(|assertion| expected.check_issuer(assertion).is_ok())
                .ok_or(Error::Decryption)?;
            assertion = &decrypted;
            check_ids(response.all().chain(assertion.all()))?;
            if count_assertions(assertion) != 1 {
                return Err(NotAccepted::Assertions);
            }
        }
        if is_signed(assertion) || !is_signed(response) {
            verify(assertion, expected.certificates, Sha1::Refused)?;
        }
        let request = expected.check_assertion(assertion, response.attribute("InResponseTo"))?;
        let signed_in = Self::read(assertion, expected, &mut decrypter)?;
        if close(request) {
            Ok(signed_in)
        } else {
            Err(NotAccepted::Request)
        }
    }

    /// Reads an assertion that a verified signature covers.
    fn read(
        assertion: &Element,
        expected: &Expected<'_>,
        decrypter: &mut Decrypter<'_>,
    ) -> Result<Self, Error> {
        let statement = assertion.children(ASSERTION, "AuthnStatement").next();
        let statement = statement.ok_or_else(|| assertion.missing("AuthnStatement"))?;
        let class = match statement.child(ASSERTION, "AuthnContext")? {
            Some(context) => context.child(ASSERTION, "AuthnContextClassRef")?,
            None => None,
        };
        let instant = read_time(statement, "AuthnInstant")?;
        let subject = assertion.required(ASSERTION, "Subject")?;
        let name_id = NameId::find(subject, decrypter, Cbc::Accepted)?;
        let (mut attributes, mut friendly_names) = (Vec::new(), Vec::new());
        let statements = assertion.children(ASSERTION, "AttributeStatement");
        for attribute in statements.flat_map(|one| one.children(ASSERTION, "Attribute")) {
            let name = attribute.required_attribute("Name")?;
            let values = attribute.children(ASSERTION, "AttributeValue");
            let values = values.filter_map(|value| expected.value(value));
            attributes.push((name.to_owned(), values.collect()));
            if let Some(friendly) = attribute.attribute("FriendlyName") {
                friendly_names.push((friendly.to_owned(), name.to_owned()));
            }
        }
        Ok(Self {
            name_id: name_id.filter(|name| !name.value.is_empty()),
            session_index: statement.attribute("SessionIndex").map(str::to_owned),
            authn_instant: instant.ok_or(Error::Value("AuthnInstant"))?,
            authn_context: class.map_or(Ok(""), Element::text)?.to_owned(),
            attributes,
            friendly_names,
        })
    }
}

impl Expected<'_> {
    /// Checks what stands around the assertion, and its signature if it has one.
    fn check_response(&self, response: &Element) -> Result<(), NotAccepted> {
        if !response.is(PROTOCOL, "Response") {
            return Err(Error::Kind.into());
        }
        check_version(response)?;
        check_ids(response.all())?;
        if is_signed(response) {
            verify(response, self.certificates, Sha1::Refused)?;
        }
        let status = Status::read(response)?;
        // The standard demands issuer and address only of a signed response. Entra ID's errors have no address.
        let is_strict = is_signed(response) && status.code == Code::Success;
        if is_strict || response.child(ASSERTION, "Issuer")?.is_some() {
            self.check_issuer(response)?;
        }
        let destination = response.attribute("Destination");
        if destination.map_or(is_strict, |named| named != self.destination) {
            return Err(NotAccepted::Destination);
        }
        match status.code {
            Code::Success => Ok(()),
            _ => Err(NotAccepted::Refused(status)),
        }
    }

    fn check_issuer(&self, parent: &Element) -> Result<(), NotAccepted> {
        match parent.required(ASSERTION, "Issuer")?.text()? == self.issuer {
            true => Ok(()),
            false => Err(NotAccepted::Issuer),
        }
    }

    /// Returns the id of the request that the assertion answers. `named` is what the response says about that.
    fn check_assertion<'e>(
        &self,
        assertion: &'e Element,
        named: Option<&str>,
    ) -> Result<&'e str, NotAccepted> {
        check_version(assertion)?;
        self.check_issuer(assertion)?;
        let issued = read_time(assertion, "IssueInstant")?.ok_or(Error::Value("IssueInstant"))?;
        let request =
            self.check_subject(assertion.required(ASSERTION, "Subject")?, named, issued)?;
        let conditions = assertion.required(ASSERTION, "Conditions")?;
        self.check_conditions(conditions)?;
        self.check_time(conditions, "NotOnOrAfter", issued)?;
        for statement in assertion.children(ASSERTION, "AuthnStatement") {
            self.check_time(statement, "SessionNotOnOrAfter", issued)?;
        }
        Ok(request)
    }

    /// One good confirmation is enough. Without any, the first one gives the reason.
    fn check_subject<'e>(
        &self,
        subject: &'e Element,
        named: Option<&str>,
        issued: Timestamp,
    ) -> Result<&'e str, NotAccepted> {
        let confirmations = subject.children(ASSERTION, "SubjectConfirmation");
        let bearers = confirmations.filter(|one| one.attribute("Method") == Some(BEARER));
        let results = bearers.map(|bearer| self.check_bearer(bearer, named, issued));
        let best = results.min_by_key(Result::is_err);
        best.ok_or(Error::Value("SubjectConfirmation"))?
    }

    /// Whether the holder of the browser is the subject, here and as the answer to a request.
    fn check_bearer<'e>(
        &self,
        bearer: &'e Element,
        named: Option<&str>,
        issued: Timestamp,
    ) -> Result<&'e str, NotAccepted> {
        let data = bearer.required(ASSERTION, "SubjectConfirmationData")?;
        if data.attribute("Recipient") != Some(self.destination) {
            return Err(NotAccepted::Destination);
        }
        let request = data.attribute("InResponseTo");
        let request = request.filter(|id| !id.is_empty() && named.is_none_or(|named| named == *id));
        let request = request.ok_or(NotAccepted::Request)?;
        // Without an end, the response could be used for ever.
        data.required_attribute("NotOnOrAfter")?;
        self.check_time(data, "NotOnOrAfter", issued)?;
        Ok(request)
    }

    fn check_conditions(&self, conditions: &Element) -> Result<(), NotAccepted> {
        let is_standard = |one: &Element| CONDITIONS.iter().any(|name| one.is(ASSERTION, name));
        if !conditions.elements().all(is_standard) {
            return Err(Error::Value("Conditions").into());
        }
        let mut restrictions = conditions
            .children(ASSERTION, "AudienceRestriction")
            .peekable();
        let names_us = |restriction: &Element| {
            let mut audiences = restriction.children(ASSERTION, "Audience");
            audiences.any(|audience| audience.text() == Ok(self.audience))
        };
        // Several restrictions must all be met.
        if restrictions.peek().is_some() && restrictions.all(names_us) {
            Ok(())
        } else {
            Err(NotAccepted::Audience)
        }
    }

    /// Whether it is neither before the element's `NotBefore` nor after its attribute `end`.
    fn check_time(
        &self,
        element: &Element,
        end: &'static str,
        issued: Timestamp,
    ) -> Result<(), NotAccepted> {
        let (from, end) = (read_time(element, "NotBefore")?, read_time(element, end)?);
        let is_early = from.is_some_and(|from| from.duration_since(self.now) > self.skew);
        let is_late = end.is_some_and(|end| self.now.duration_since(end) >= self.skew);
        if is_early || is_late {
            return Err(NotAccepted::Time(self.now.duration_since(issued).as_secs()));
        }
        Ok(())
    }

    /// The text of an `AttributeValue`. Nothing if it is neither a text nor a `NameID`.
    fn value(&self, value: &Element) -> Option<String> {
        if let Ok(text) = value.text() {
            return Some(text.to_owned());
        }
        let name = value.required(ASSERTION, "NameID").ok()?.text().ok()?;
        // With its own qualifiers, one identity provider could name the people of another.
        (!name.is_empty()).then(|| format!("{}!{}!{name}", self.issuer, self.audience))
    }
}

fn check_version(element: &Element) -> Result<(), Error> {
    match element.required_attribute("Version")? {
        "2.0" => Ok(()),
        _ => Err(Error::Version),
    }
}

/// With a second assertion anywhere, a signature could cover another one than we read.
fn only_assertion(response: &Element) -> Result<&Element, NotAccepted> {
    let child = response.elements().find(|one| is_assertion(one));
    let only = child.filter(|_| count_assertions(response) == 1);
    only.ok_or(NotAccepted::Assertions)
}

fn count_assertions(element: &Element) -> usize {
    element.all().filter(|one| is_assertion(one)).count()
}

fn is_assertion(element: &Element) -> bool {
    element.is(ASSERTION, "Assertion") || element.is(ASSERTION, "EncryptedAssertion")
}
