//! Slows down those who guess the secrets of applications, or the codes that devices show.
//!
//! Wrong secrets count for the application and the address together. So nobody can lock an application out from elsewhere. Only
//! wrong secrets take a place among the attempts at the same moment, because an application may ask for many tokens at once.

use std::net::IpAddr;

use super::{Keys, Throttle, Throttled, digest, network};
use castor_config::AuthnThrottle;
use castor_proto::failures::FailureKey;
use castor_util::boxed;

/// Takes the place of eight bytes that are zero in every other counter: the first ones of IPv4, the last ones of IPv6.
const MARK: [u8; 8] = *b"\0client\0";
/// What stands for the codes of all devices in place of a client id.
pub(super) const DEVICES: &str = "codes of devices";

impl Throttle {
    /// Counts the secret that an application has shown. The answer may say whether it was right only if it is not refused here.
    ///
    /// # Errors
    /// Too many were wrong from this address.
    #[boxed]
    pub async fn shown_secret(
        &self,
        client_id: &str,
        address: Option<IpAddr>,
        is_right: bool,
    ) -> Result<(), Throttled> {
        let config = self.0.config.load_full();
        let limits = &config.authn.throttle;
        // Without an address, a guess would count for everybody.
        let Some(address) = address.filter(|_| limits.enabled) else {
            return Ok(());
        };
        let keys = self.client_keys(config.authn.parse_typed_name(client_id).as_str(), address);
        if is_right {
            self.pass(limits, &keys)?;
            self.forget(keys.user).await;
        } else {
            self.admit_keys(limits, keys)?.failed().await;
        }
        Ok(())
    }

    /// Counts the code of a device that somebody has typed. A right one clears nothing: whoever guesses can start a device of their own.
    ///
    /// # Errors
    /// Too many were wrong from this address.
    #[boxed]
    pub async fn typed_user_code(
        &self,
        address: Option<IpAddr>,
        is_right: bool,
    ) -> Result<(), Throttled> {
        let config = self.0.config.load_full();
        let limits = &config.authn.throttle;
        let Some(address) = address.filter(|address| counts_alone(limits, *address)) else {
            return Ok(());
        };
        let keys = self.client_keys(DEVICES, address);
        if is_right {
            return self.pass(limits, &keys);
        }
        self.admit_keys(limits, keys)?.failed().await;
        Ok(())
    }

    /// Looks at the count without a place among the attempts.
    fn pass(&self, limits: &AuthnThrottle, keys: &Keys) -> Result<(), Throttled> {
        let now = self.0.handle.now();
        match self.refusal(limits, keys, now, &self.under_way()) {
            Some(throttled) => Err(self.refused(throttled)),
            None => Ok(()),
        }
    }

    fn client_keys(&self, client_id: &str, address: IpAddr) -> Keys {
        let ring = self.0.handle.keyring();
        Keys {
            user: FailureKey {
                address: mark(network(address)),
                user: Some(digest(ring.current(), client_id)),
            },
            address: None,
        }
    }
}

/// Whether something counts against an address without a name.
pub(super) fn counts_alone(limits: &AuthnThrottle, address: IpAddr) -> bool {
    let mut shared = limits.shared_addresses.iter();
    limits.enabled && !shared.any(|range| range.contains(address))
}

fn mark(address: [u8; 16]) -> [u8; 16] {
    swapped(address, [0; 8], MARK)
}

/// The address in the counter of a client; `None` for other counters.
pub(super) fn unmarked(address: &[u8; 16]) -> Option<[u8; 16]> {
    let plain = swapped(*address, MARK, [0; 8]);
    (plain != *address).then_some(plain)
}

/// Puts one text in place of another at the begin, or else at the end.
fn swapped(mut address: [u8; 16], from: [u8; 8], to: [u8; 8]) -> [u8; 16] {
    let (first, last) = address.split_at_mut(8);
    if *first == from {
        first.copy_from_slice(&to);
    } else if *last == from {
        last.copy_from_slice(&to);
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_address_is_another_one_and_can_be_read() {
        for text in ["192.0.2.7", "2001:db8:1:2::", "::1"] {
            let plain = network(text.parse().unwrap());
            assert_eq!(unmarked(&plain), None, "{text}");
            assert_eq!(unmarked(&mark(plain)), Some(plain), "{text}");
        }
    }
}
