//! Writes the IdP's response, which has either an assertion or an error status.

use super::{Assertion, MessageHeader, SamlMessageError, SamlStatus};
use crate::encryption::{AssertionCipher, EncryptionRecipient, encrypt};
use crate::keys::SamlCredential;
use crate::signature::sign;
use crate::xml::{CanonicalXml, XmlAttributes};

/// A `Response`. If it has an assertion, `header.destination` is also the assertion's recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthnResponse {
    pub header: MessageHeader,
    /// The id of the request. `None` in an unsolicited response.
    pub in_response_to: Option<String>,
    pub status: SamlStatus,
    pub assertion: Option<Assertion>,
}

/// Which parts of a response are signed and encrypted. The assertion is signed before it is encrypted, the response
/// after that.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResponseProtection<'a> {
    pub sign_assertion: Option<&'a SamlCredential>,
    pub sign_response: Option<&'a SamlCredential>,
    pub encrypt_assertion: Option<(&'a EncryptionRecipient, AssertionCipher)>,
}

impl AuthnResponse {
    /// Writes, signs and encrypts the message.
    ///
    /// # Errors
    ///
    /// Fails if the certificate cannot encrypt, or the cryptographic library fails.
    pub fn write(
        &self,
        protection: ResponseProtection<'_>,
    ) -> Result<CanonicalXml, SamlMessageError> {
        let assertion = match &self.assertion {
            Some(assertion) => {
                let unsigned = assertion.write(&self.header);
                Some(protect_assertion(unsigned, protection)?)
            }
            None => None,
        };
        let attributes =
            XmlAttributes::new().with_optional("InResponseTo", self.in_response_to.as_deref());
        let response = self.header.write("Response", attributes, |response| {
            self.status.write(response);
            if let Some(assertion) = &assertion {
                response.embed(assertion);
            }
        });
        match protection.sign_response {
            Some(credential) => Ok(sign(response, credential)?),
            None => Ok(response),
        }
    }
}

fn protect_assertion(
    mut assertion: CanonicalXml,
    protection: ResponseProtection<'_>,
) -> Result<CanonicalXml, SamlMessageError> {
    if let Some(credential) = protection.sign_assertion {
        assertion = sign(assertion, credential)?;
    }
    if let Some((recipient, cipher)) = protection.encrypt_assertion {
        assertion = encrypt(&assertion, recipient, cipher)?;
    }
    Ok(assertion)
}
