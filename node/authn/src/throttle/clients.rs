//! Slows down those who guess the secrets of applications, or the codes that devices show.
//!
//! Wrong secrets count for the application and the address together. So nobody can lock an application out from elsewhere. Only
//! wrong secrets take a place among the attempts at the same moment, because an application may ask for many tokens at once.

use std::net::IpAddr;

use super::{CounterKeys, Throttle, Throttled, name_digest, network_prefix};
use castor_config::ThrottleConfig;
use castor_proto::failures::FailureKey;
use castor_util::boxed;

/// Takes the place of eight bytes that are zero in every other counter: the first ones of IPv4, the last ones of IPv6.
const CLIENT_TAG: [u8; 8] = *b"\0client\0";
/// What stands for the codes of all devices in place of a client id.
pub(super) const USER_CODE_CLIENT_ID: &str = "codes of devices";

impl Throttle {
    /// Counts the secret that an application has shown. The answer may say whether it was right only if it is not refused here.
    ///
    /// # Errors
    /// Too many were wrong from this address.
    #[boxed]
    pub async fn record_client_secret(
        &self,
        client_id: &str,
        address: Option<IpAddr>,
        is_valid: bool,
    ) -> Result<(), Throttled> {
        let config = self.0.config.load_full();
        let limits = &config.authn.throttle;
        // Without an address, a guess would count for everybody.
        let Some(address) = address.filter(|_| limits.enabled) else {
            return Ok(());
        };
        let keys = self.client_keys(config.authn.parse_typed_name(client_id).as_str(), address);
        if is_valid {
            self.ensure_not_throttled(limits, &keys)?;
            self.reset_failures(keys.user).await;
        } else {
            self.begin_attempt(limits, keys)?.record_failure().await;
        }
        Ok(())
    }

    /// Counts the code of a device that somebody has typed. A right one clears nothing: whoever guesses can start a device of their own.
    ///
    /// # Errors
    /// Too many were wrong from this address.
    #[boxed]
    pub async fn record_user_code(
        &self,
        address: Option<IpAddr>,
        is_valid: bool,
    ) -> Result<(), Throttled> {
        let config = self.0.config.load_full();
        let limits = &config.authn.throttle;
        let Some(address) = address.filter(|address| is_limited_by_address(limits, *address))
        else {
            return Ok(());
        };
        let keys = self.client_keys(USER_CODE_CLIENT_ID, address);
        if is_valid {
            return self.ensure_not_throttled(limits, &keys);
        }
        self.begin_attempt(limits, keys)?.record_failure().await;
        Ok(())
    }

    /// Looks at the count without a place among the attempts.
    fn ensure_not_throttled(
        &self,
        limits: &ThrottleConfig,
        keys: &CounterKeys,
    ) -> Result<(), Throttled> {
        let now = self.0.replica.now();
        match self.check_limits(limits, keys, now, &self.in_flight()) {
            Some(throttled) => Err(self.count_throttled(throttled)),
            None => Ok(()),
        }
    }

    fn client_keys(&self, client_id: &str, address: IpAddr) -> CounterKeys {
        let keyring = self.0.replica.keyring();
        CounterKeys {
            user: FailureKey {
                address: tag_address(network_prefix(address)),
                user: Some(name_digest(keyring.current(), client_id)),
            },
            address: None,
        }
    }
}

/// Whether something counts against an address without a name.
pub(super) fn is_limited_by_address(limits: &ThrottleConfig, address: IpAddr) -> bool {
    let mut shared = limits.shared_addresses.iter();
    limits.enabled && !shared.any(|range| range.contains(address))
}

fn tag_address(address: [u8; 16]) -> [u8; 16] {
    replace_half(address, [0; 8], CLIENT_TAG)
}

/// The address in the counter of a client; `None` for other counters.
pub(super) fn untag_address(address: &[u8; 16]) -> Option<[u8; 16]> {
    let untagged = replace_half(*address, CLIENT_TAG, [0; 8]);
    (untagged != *address).then_some(untagged)
}

/// Puts one text in place of another at the begin, or else at the end.
fn replace_half(mut address: [u8; 16], from: [u8; 8], to: [u8; 8]) -> [u8; 16] {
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
    fn tagged_address_round_trips() {
        for text in ["192.0.2.7", "2001:db8:1:2::", "::1"] {
            let untagged = network_prefix(text.parse().unwrap());
            assert_eq!(untag_address(&untagged), None, "{text}");
            assert_eq!(
                untag_address(&tag_address(untagged)),
                Some(untagged),
                "{text}"
            );
        }
    }
}
