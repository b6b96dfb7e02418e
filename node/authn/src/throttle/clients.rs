//! Rate limits for guessing client secrets and device user codes.
//!
//! Wrong secrets are counted per client and address, so an attacker cannot lock a client out from
//! elsewhere. Only wrong secrets count toward the limit on concurrent attempts, because a client
//! may request many tokens at once.

use std::net::IpAddr;

use super::{CounterKeys, Throttle, Throttled, name_digest, network_prefix};
use castor_config::ThrottleConfig;
use castor_proto::failures::FailureKey;
use castor_util::boxed;

/// Replaces eight bytes that are zero in every other counter's address: the first for IPv4, the
/// last for IPv6.
const CLIENT_TAG: [u8; 8] = *b"\0client\0";
/// The pseudo client id under which user codes are counted.
pub(super) const USER_CODE_CLIENT_ID: &str = "codes of devices";

impl Throttle {
    /// Records the result of checking a client secret. The caller may reveal that result only if
    /// this returns `Ok`.
    ///
    /// # Errors
    ///
    /// Fails if this address sent too many wrong secrets.
    #[boxed]
    pub async fn record_client_secret(
        &self,
        client_id: &str,
        address: Option<IpAddr>,
        is_valid: bool,
    ) -> Result<(), Throttled> {
        let config = self.0.config.load_full();
        let limits = &config.authn.throttle;
        // Without an address, guesses would lock out the client itself.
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

    /// Records the result of looking up a user code. A valid code does not reset the counter,
    /// because an attacker can obtain valid codes.
    ///
    /// # Errors
    ///
    /// Fails if this address sent too many wrong codes.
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

    /// Checks the limits without registering an attempt.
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

/// Returns whether limits on the address alone apply.
pub(super) fn is_limited_by_address(limits: &ThrottleConfig, address: IpAddr) -> bool {
    let mut shared = limits.shared_addresses.iter();
    limits.enabled && !shared.any(|range| range.contains(address))
}

fn tag_address(address: [u8; 16]) -> [u8; 16] {
    replace_half(address, [0; 8], CLIENT_TAG)
}

/// Returns the address in a client's counter, or `None` for other counters.
pub(super) fn untag_address(address: &[u8; 16]) -> Option<[u8; 16]> {
    let untagged = replace_half(*address, CLIENT_TAG, [0; 8]);
    (untagged != *address).then_some(untagged)
}

/// Replaces `from` with `to` in the first half of the address, or else in the second.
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
