//! `[factors]`: multi-factor authentication.

use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;

use super::console::UserSelector;
use super::duo::DuoConfig;
use super::notice::ConfigTimestamp;
use super::schema::{SettingReader, section};
use super::types::{AccessProtocol, Cidr, ConfigDuration, MfaProvider, PublicUrl};

section! {
    /// [Multi-factor authentication](../operating/factors.md) (MFA, 2FA).
    pub struct MfaConfig("factors") {
        /// Users who must use MFA for every service: `*` for all users, user names, or
        /// `attribute=value` for all users with that attribute value. Service definitions can
        /// require MFA for other users as well.
        demanded_of: Vec<UserSelector> = "", Shared;
        /// The [factors that satisfy](../operating/factors.md#accept-only-some-factors) `factors.required_for`: `mfa-webauthn`
        /// (security keys and passkeys), `mfa-gauth` (TOTP, recovery codes and bypass codes) and
        /// `mfa-duo`. If the list is empty, any of them does.
        required_providers: Vec<MfaProvider> = "", Shared;
        /// When `factors.required_for` takes effect. Until then, the affected users see a notice at
        /// login and can enroll a factor or continue without one. If unset, it applies immediately.
        demanded_from: Option<ConfigTimestamp> = "", Shared;
        /// The MFA quorum: the nodes that decide by majority whether a code, a passkey challenge or
        /// a `private_key_jwt` has already been used. Three nodes are recommended, and five is the
        /// maximum. This is a target: the cluster [changes its voters](../operating/cluster.md#changing-the-voters) when all
        /// running nodes have the same list. Without voters, none of these credentials
        /// is accepted and no user's factors can be changed. A node without `cluster.advertise` has
        /// no peers and needs no list.
        voters: Vec<NodeName> = "", Reload;
        /// Whether TOTP codes and passkeys are accepted [without the MFA quorum](../concepts/availability.md#the-mfa-quorum-is-lost).
        /// During a partition a code may then be accepted once on each side, and a factor that was just removed may still work.
        accept_without_quorum: bool = "false", Shared;
        /// Networks that are exempt from `factors.required_for`. A reverse proxy must be listed in
        /// `http.trusted_proxies`.
        exempt_networks: Vec<Cidr> = "", Shared;
        /// Protocols that are exempt from `factors.required_for`: `cas` and `saml` for browser
        /// logins, `rest` and `ecp` for API clients. With `rest`, a stolen password alone gives
        /// access to every service from any browser. With `ecp`, it gives access to every service
        /// that has a PAOS endpoint.
        exempt_protocols: Vec<AccessProtocol> = "", Shared;
        /// Networks from which users can enroll their first second factor with only their password.
        /// If empty, they can enroll from anywhere.
        setup_networks: Vec<Cidr> = "", Shared;
        /// Issuer name that TOTP authenticator apps display. Defaults to `web.title` plus the host
        /// of `http.public_url`, so that users can tell a test cluster from production.
        issuer: Option<String> = "", Shared;
        /// WebAuthn relying party ID for security keys: the host of `http.public_url` or one of its
        /// parent domains. Changing it invalidates all registered keys.
        key_host: Option<String> = "", Shared;
        /// Additional WebAuthn origins at which users log in with security keys, such as
        /// `["https://sso2.example.org"]`. Each must start with `https://`, and its host must be
        /// `factors.key_host` or a subdomain of it.
        key_origins: Vec<String> = "", Shared;
        /// Whether resetting a user's factors requires requests from two different operators. This
        /// setting cannot be shared, because a single operator could then change it.
        reset_needs_two: bool = "false", Reload;
        /// How long a browser stays trusted when the user chooses to remember it. Lowering the
        /// value also affects browsers that are already trusted. `0s` removes the option.
        remember: ConfigDuration = "30d" in "0s"..="365d", Shared;
        /// How long a completed MFA step remains valid. After that the SSO session continues, but
        /// the factor is not reported to services, and a service that requires MFA prompts for it
        /// again. With `factors.required_for = "*"` this applies to every service, unless the
        /// browser is trusted. Proxy tickets need no new MFA step, because no user is present.
        counts_for: ConfigDuration = "12h" in "1s"..="365d", Shared;
    }
    sections {
        /// Duo.
        duo: DuoConfig,
    }
}

/// Returns whether `domain` is `host` or one of its parent domains, other than a top-level domain
/// such as `org`.
fn is_valid_rp_id(domain: &str, host: &str) -> bool {
    let prefix = host.strip_suffix(domain);
    prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.') && domain.contains('.'))
}

const MAX_VOTERS: usize = 5;
/// Names that an operator probably wrote in place of `*`.
const WILDCARD_LOOKALIKES: [&str; 5] = ["all", "any", "everybody", "everyone", "users"];

impl MfaConfig {
    /// Returns whether an MFA step completed `age_ms` ago must be repeated.
    pub fn is_verification_expired(&self, age_ms: u64) -> bool {
        age_ms > self.counts_for.as_millis()
    }

    pub(super) fn validate(
        &self,
        reader: &mut SettingReader<'_>,
        has_no_voters: bool,
        public_url: Option<&PublicUrl>,
    ) {
        self.duo.validate(reader, public_url);
        if self.voters.len() > MAX_VOTERS {
            let message = format!(
                "lists {} nodes; the maximum is {MAX_VOTERS}",
                self.voters.len()
            );
            reader.report("factors.voters", &message);
        }
        let is_wildcard_lookalike = |selector: &&UserSelector| matches!(selector, UserSelector::Name(name) if WILDCARD_LOOKALIKES.contains(&name.as_str()));
        if let Some(UserSelector::Name(name)) = self.demanded_of.iter().find(is_wildcard_lookalike)
        {
            let message =
                format!("would require MFA only for the user {name}: use * for all users");
            reader.report("factors.demanded_of", &message);
        }
        let is_dn_fragment = |selector: &UserSelector| matches!(selector, UserSelector::Attribute { attribute, .. } if attribute.eq_ignore_ascii_case("dc"));
        if self.demanded_of.iter().any(is_dn_fragment) {
            let message = "contains a fragment of a group DN. DNs contain commas, so write the list with \
                 brackets and quotes: [\"memberOf=cn=staff,dc=example,dc=edu\"]";
            reader.report("factors.demanded_of", message);
        }
        if let (Some(key_host), Some(url)) = (&self.key_host, public_url)
            && !is_valid_rp_id(key_host, url.host())
        {
            let message = format!(
                "is neither {host} nor one of its parent domains, so browsers would refuse \
                 security keys at {host}",
                host = url.host()
            );
            reader.report("factors.key_host", &message);
        }
        if has_no_voters && !self.demanded_of.is_empty() {
            reader.report(
                "factors.voters",
                "must list the nodes that form the quorum for MFA, because factors.required_for is \
                 set. Use the same list, usually of three nodes, on every node",
            );
        }
    }

    /// Returns the time until `demanded_of` takes effect, or 0 if it already has.
    pub fn ms_until_enforced(&self, now: WallMs) -> u64 {
        self.demanded_from
            .map_or(0, |from| from.0.millis_since(now))
    }
}
