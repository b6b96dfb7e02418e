//! A deterministic TLS crypto provider, seeded per run.
//!
//! aws-lc's random source cannot be replaced. In TLS 1.3 with Ed25519 certificates, only the random
//! values of a handshake and the key exchange use it, so these two are replaced; ciphers, hashes,
//! signatures and certificate verification are the same as in production.

use std::sync::Arc;

use rustls::crypto::{
    ActiveKeyExchange, CryptoProvider, GetRandomFailed, SecureRandom, SharedSecret,
    SupportedKxGroup,
};
use rustls::{Error, NamedGroup, PeerMisbehaved};
use x25519_dalek::{PublicKey, StaticSecret};

use super::random;

/// The server's provider, except for its random numbers.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![&SeededCrypto],
        secure_random: &SeededCrypto,
        ..(*castor_replication::driver::tls::provider()).clone()
    })
}

#[derive(Debug)]
struct SeededCrypto;

impl SecureRandom for SeededCrypto {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), GetRandomFailed> {
        if random::fill(buffer) {
            Ok(())
        } else {
            Err(GetRandomFailed)
        }
    }
}

struct X25519Exchange {
    secret: StaticSecret,
    public: PublicKey,
}

impl SupportedKxGroup for SeededCrypto {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut secret = [0; 32];
        if !random::fill(&mut secret) {
            return Err(Error::FailedToGetRandomBytes);
        }
        let secret = StaticSecret::from(secret);
        let public = PublicKey::from(&secret);
        Ok(Box::new(X25519Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

impl ActiveKeyExchange for X25519Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer: [u8; 32] = peer
            .try_into()
            .map_err(|_| Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare))?;
        let shared = self.secret.diffie_hellman(&PublicKey::from(peer));
        Ok(SharedSecret::from(shared.as_bytes().as_slice()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_bytes()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}
