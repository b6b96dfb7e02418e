//! What the provider gives out as codes and tokens: sealed texts that any node opens. A prefix says of which kind a text is, and each
//! kind is sealed for itself, so that none passes for another.

use castor_oidc::Secret;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::{NONCE_BYTES, SealedValue};
use castor_proto::ticket::TicketKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::individual_claims::IndividualClaims;
use castor_cluster::tickets::GrantId;
use castor_sso::gate::TokenOrigin;
use castor_sso::sign_in::request::RequestContext;

/// Something that is given out sealed.
pub(crate) trait SealedToken: Serialize + DeserializeOwned {
    /// What the text begins with, as in Apereo CAS.
    const PREFIX: &str;
}

/// A grant, in sealed texts: both keys in hexadecimal digits.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct EncodedGrant(String, String);

impl From<GrantId> for EncodedGrant {
    fn from(grant: GrantId) -> Self {
        let to_hex = |key: TicketKey| format!("{:032x}", u128::from_be_bytes(key.0));
        Self(to_hex(grant.session), to_hex(grant.key))
    }
}

impl EncodedGrant {
    /// The grant; `None` if this is no name.
    pub(crate) fn decode(&self) -> Option<GrantId> {
        let parse_key = |hex: &str| {
            let number = u128::from_str_radix(hex, 16).ok()?;
            Some(TicketKey(number.to_be_bytes()))
        };
        Some(GrantId {
            session: parse_key(&self.0)?,
            key: parse_key(&self.1)?,
        })
    }
}

/// Opens userinfo.
#[derive(Serialize, Deserialize)]
pub(crate) struct AccessToken {
    pub(crate) grant: EncodedGrant,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    /// Single claims for userinfo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) claims: Vec<String>,
    /// Its audiences; empty for the client alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) audiences: Vec<String>,
    /// When it was issued, in ticket time. `None` in a token of release 0.1.
    #[serde(rename = "since", default)]
    pub(crate) issued_at: Option<u64>,
    /// Its end, in ticket time.
    #[serde(rename = "until")]
    pub(crate) expires_at: u64,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl SealedToken for AccessToken {
    const PREFIX: &str = "AT-";
}

/// Brings new tokens (rule 37).
#[derive(Serialize, Deserialize)]
pub(crate) struct RefreshToken {
    pub(crate) grant: EncodedGrant,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "IndividualClaims::is_empty")]
    pub(crate) claims: IndividualClaims,
    /// The resources of the authorization request; empty for all audiences of the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    /// Its place in the chain.
    pub(crate) number: u64,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl SealedToken for RefreshToken {
    const PREFIX: &str = "RT-";
}

/// Seals a value. The same value always gives the same text: two nodes that replace a refresh token at once must give the same
/// one, and a request that is sent again gets the same answer.
pub(crate) fn seal<S: SealedToken>(context: &RequestContext<'_>, value: &S) -> Option<Secret> {
    let plaintext = serde_json::to_vec(value).ok()?;
    let keyring = context.sso.replica.keyring();
    let mut nonce = [0; NONCE_BYTES];
    let mut hasher = blake3::Hasher::new_keyed(keyring.current().subkey(KeyPurpose::Derive));
    hasher.update(S::PREFIX.as_bytes()).update(&plaintext);
    hasher.finalize_xof().fill(&mut nonce);
    let context = S::PREFIX.as_bytes();
    let sealed = SealedValue::seal(&keyring, KeyPurpose::Token, context, nonce, &plaintext).ok()?;
    Some(format!("{}{}", S::PREFIX, sealed.to_text()).as_str().into())
}

/// Opens what [`seal`] gave; `None` for anything else.
pub(crate) fn unseal<S: SealedToken>(context: &RequestContext<'_>, text: &str) -> Option<S> {
    let sealed = SealedValue::from_text(text.strip_prefix(S::PREFIX)?).ok()?;
    let keyring = context.sso.replica.keyring();
    let opened = sealed.open(&keyring, KeyPurpose::Token, S::PREFIX.as_bytes());
    serde_json::from_slice(&opened.ok()?.plaintext).ok()
}
