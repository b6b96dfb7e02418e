//! The format of codes and tokens: sealed values that any node can decrypt. Each kind has its own
//! prefix, which is also its sealing context, so that one kind cannot be used as another.

use castor_oidc::Secret;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::{NONCE_BYTES, SealedValue};
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::individual_claims::IndividualClaims;
use castor_cluster::tickets::GrantId;
use castor_sso::gate::TokenOrigin;
use castor_sso::sign_in::request::RequestContext;

/// A value that is issued in sealed form.
pub(crate) trait SealedToken: Serialize + DeserializeOwned {
    /// The token prefix, as in Apereo CAS.
    const PREFIX: &str;
}

/// The session key and the grant key of a grant, in hexadecimal.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct EncodedGrant(String, String);

impl From<GrantId> for EncodedGrant {
    fn from(grant: GrantId) -> Self {
        Self(hex::encode(grant.session.0), hex::encode(grant.key.0))
    }
}

impl EncodedGrant {
    /// Returns `None` if a key is not valid hexadecimal.
    pub(crate) fn decode(&self) -> Option<GrantId> {
        let parse_key = |digits: &str| hex::FromHex::from_hex(digits).ok().map(TicketKey);
        Some(GrantId {
            session: parse_key(&self.0)?,
            key: parse_key(&self.1)?,
        })
    }
}

/// The content of a user's access token.
#[derive(Serialize, Deserialize)]
pub(crate) struct AccessToken {
    pub(crate) grant: EncodedGrant,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    /// Individually requested claims for userinfo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) claims: Vec<String>,
    /// If empty, the only audience is the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) audiences: Vec<String>,
    /// In ticket time. `None` in a token of release 0.1.
    #[serde(rename = "since", default)]
    pub(crate) issued_at: Option<TicketTime>,
    /// In ticket time.
    #[serde(rename = "until")]
    pub(crate) expires_at: TicketTime,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl SealedToken for AccessToken {
    const PREFIX: &str = "AT-";
}

/// The content of a refresh token (rule 37 in `docs/internals/replication.md`).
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
    /// The token's position in its rotation chain.
    pub(crate) number: u64,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl SealedToken for RefreshToken {
    const PREFIX: &str = "RT-";
}

/// Seals a value deterministically. Two nodes that rotate a refresh token concurrently must issue
/// the same token, and a retried request must get the same response.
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

/// Reverses [`seal`]. Returns `None` for any other input.
pub(crate) fn unseal<S: SealedToken>(context: &RequestContext<'_>, text: &str) -> Option<S> {
    let sealed = SealedValue::from_text(text.strip_prefix(S::PREFIX)?).ok()?;
    let keyring = context.sso.replica.keyring();
    let opened = sealed.open(&keyring, KeyPurpose::Token, S::PREFIX.as_bytes());
    serde_json::from_slice(&opened.ok()?.plaintext).ok()
}
