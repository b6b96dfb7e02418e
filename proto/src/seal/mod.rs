//! Protection of messages in addition to TLS: encryption with the cluster's key ring, and
//! signatures.
//!
//! * [`keyring`]: the cluster's keys, their roles, and a derived key for each purpose;
//! * [`aead`]: XChaCha20-Poly1305, for envelopes and for values kept by browsers (cookies, login
//!   forms);
//! * [`sign`]: Ed25519, with the node's own key;
//! * [`envelope`]: header, ciphertext and signature around a batch of messages.
//!
//! Only authenticated bytes reach a decoder. Secrets are zeroized on drop and never printed. Nonces
//! and times are passed as arguments.

pub mod aead;
pub mod base64url;
pub mod envelope;
pub mod keyring;
mod lineage;
pub mod sign;

pub use envelope::{
    ExpectedHeader, LinkSecret, OpenedEnvelope, OutgoingEnvelope, Plaintext, ReplayGuard,
    open_envelope, seal_envelope, seal_pieces,
};
pub use keyring::{ClusterKey, KeyEntry, KeyId, KeyPurpose, KeyRing, KeyRole};
pub use lineage::KeyLineage;
pub use sign::{NodeSigner, PublicKey};
