//! What the provider gives out as codes and tokens: sealed texts that any node opens. A prefix says of which kind a text is, and each
//! kind is sealed for itself, so that none passes for another.

use castor_oidc::Secret;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::{NONCE_BYTES, SealedValue};
use castor_proto::ticket::TicketKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::single_claims::SingleClaims;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::Grant;

/// Something that is given out sealed.
pub(super) trait Sealed: Serialize + DeserializeOwned {
    /// What the text begins with, as in Apereo CAS.
    const PREFIX: &str;
}

/// A grant, in sealed texts: both keys in hexadecimal digits.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct GrantName(String, String);

impl From<Grant> for GrantName {
    fn from(grant: Grant) -> Self {
        let digits = |key: TicketKey| format!("{:032x}", u128::from_be_bytes(key.0));
        Self(digits(grant.session), digits(grant.key))
    }
}

impl GrantName {
    /// The grant; `None` if this is no name.
    pub(super) fn grant(&self) -> Option<Grant> {
        let key = |digits: &str| {
            let number = u128::from_str_radix(digits, 16).ok()?;
            Some(TicketKey(number.to_be_bytes()))
        };
        Some(Grant {
            session: key(&self.0)?,
            key: key(&self.1)?,
        })
    }
}

/// Opens userinfo.
#[derive(Serialize, Deserialize)]
pub(super) struct AccessToken {
    pub(super) grant: GrantName,
    pub(super) client: String,
    pub(super) scopes: Vec<String>,
    /// Single claims for userinfo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) claims: Vec<String>,
    /// Its end, in ticket time.
    pub(super) until: u64,
}

impl Sealed for AccessToken {
    const PREFIX: &str = "AT-";
}

/// Brings new tokens (rule 37).
#[derive(Serialize, Deserialize)]
pub(super) struct RefreshToken {
    pub(super) grant: GrantName,
    pub(super) client: String,
    pub(super) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "SingleClaims::is_empty")]
    pub(super) claims: SingleClaims,
    /// Its place in the chain.
    pub(super) number: u64,
}

impl Sealed for RefreshToken {
    const PREFIX: &str = "RT-";
}

impl RequestContext<'_> {
    /// Seals a value. The same value always gives the same text: two nodes that replace a refresh token at once must give the same
    /// one, and a request that is sent again gets the same answer.
    pub(super) fn seal<S: Sealed>(&self, value: &S) -> Option<Secret> {
        let plain = serde_json::to_vec(value).ok()?;
        let ring = self.sso.tickets.keyring();
        let mut nonce = [0; NONCE_BYTES];
        let mut hasher = blake3::Hasher::new_keyed(ring.current().subkey(Purpose::Derive));
        hasher.update(S::PREFIX.as_bytes()).update(&plain);
        hasher.finalize_xof().fill(&mut nonce);
        let context = S::PREFIX.as_bytes();
        let sealed = SealedValue::seal(&ring, Purpose::Token, context, nonce, &plain).ok()?;
        Some(format!("{}{}", S::PREFIX, sealed.to_text()).as_str().into())
    }

    /// Opens what [`Self::seal`] gave; `None` for anything else.
    pub(super) fn open<S: Sealed>(&self, text: &str) -> Option<S> {
        let sealed = SealedValue::from_text(text.strip_prefix(S::PREFIX)?).ok()?;
        let ring = self.sso.tickets.keyring();
        let opened = sealed.open(&ring, Purpose::Token, S::PREFIX.as_bytes());
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }
}
