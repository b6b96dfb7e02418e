//! What the provider gives out as codes and tokens: sealed texts that any node opens. A prefix says of which kind a text is, and each
//! kind is sealed for itself, so that none passes for another.

use castor_oidc::Secret;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::{NONCE_BYTES, SealedValue};
use castor_proto::ticket::TicketKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::single_claims::SingleClaims;
use castor_cluster::tickets::Grant;
use castor_sso::gate::TokenOrigin;
use castor_sso::sign_in::request::RequestContext;

/// Something that is given out sealed.
pub(crate) trait Sealed: Serialize + DeserializeOwned {
    /// What the text begins with, as in Apereo CAS.
    const PREFIX: &str;
}

/// A grant, in sealed texts: both keys in hexadecimal digits.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GrantName(String, String);

impl From<Grant> for GrantName {
    fn from(grant: Grant) -> Self {
        let digits = |key: TicketKey| format!("{:032x}", u128::from_be_bytes(key.0));
        Self(digits(grant.session), digits(grant.key))
    }
}

impl GrantName {
    /// The grant; `None` if this is no name.
    pub(crate) fn grant(&self) -> Option<Grant> {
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
pub(crate) struct AccessToken {
    pub(crate) grant: GrantName,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    /// Single claims for userinfo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) claims: Vec<String>,
    /// Its audiences; empty for the client alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) audiences: Vec<String>,
    /// When it was issued, in ticket time. `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) since: Option<u64>,
    /// Its end, in ticket time.
    pub(crate) until: u64,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl Sealed for AccessToken {
    const PREFIX: &str = "AT-";
}

/// Brings new tokens (rule 37).
#[derive(Serialize, Deserialize)]
pub(crate) struct RefreshToken {
    pub(crate) grant: GrantName,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "SingleClaims::is_empty")]
    pub(crate) claims: SingleClaims,
    /// The resources of the authorization request; empty for all audiences of the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    /// Its place in the chain.
    pub(crate) number: u64,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl Sealed for RefreshToken {
    const PREFIX: &str = "RT-";
}

/// Seals a value. The same value always gives the same text: two nodes that replace a refresh token at once must give the same
/// one, and a request that is sent again gets the same answer.
pub(crate) fn seal<S: Sealed>(context: &RequestContext<'_>, value: &S) -> Option<Secret> {
    let plain = serde_json::to_vec(value).ok()?;
    let ring = context.sso.replica.keyring();
    let mut nonce = [0; NONCE_BYTES];
    let mut hasher = blake3::Hasher::new_keyed(ring.current().subkey(Purpose::Derive));
    hasher.update(S::PREFIX.as_bytes()).update(&plain);
    hasher.finalize_xof().fill(&mut nonce);
    let context = S::PREFIX.as_bytes();
    let sealed = SealedValue::seal(&ring, Purpose::Token, context, nonce, &plain).ok()?;
    Some(format!("{}{}", S::PREFIX, sealed.to_text()).as_str().into())
}

/// Opens what [`seal`] gave; `None` for anything else.
pub(crate) fn unseal<S: Sealed>(context: &RequestContext<'_>, text: &str) -> Option<S> {
    let sealed = SealedValue::from_text(text.strip_prefix(S::PREFIX)?).ok()?;
    let ring = context.sso.replica.keyring();
    let opened = sealed.open(&ring, Purpose::Token, S::PREFIX.as_bytes());
    serde_json::from_slice(&opened.ok()?.plaintext).ok()
}
