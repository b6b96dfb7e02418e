//! `[hook]`: the login hook.

use super::Config;
use super::schema::{SettingReader, section};
use super::types::{ConfigDuration, HookProtocol};
use super::upstream::is_secure_url;
use super::value::Secret;

section! {
    /// The [login hook](../operating/hook.md), an HTTPS endpoint that can add attributes, deny a login,
    /// require MFA or show a page. Use the same settings in every node's configuration file.
    pub struct HookConfig("hook") {
        /// HTTPS URL to which Castor posts each login. If unset, there is no hook. Users whose session
        /// is older than the hook must log in again.
        url: Option<String> = "", Reload;
        /// Protocol of the endpoint: Castor's own, or [one of Apereo CAS](../operating/hook.md#endpoints-for-apereo-cas).
        protocol: HookProtocol = "castor", Reload;
        /// Secret that Castor sends to the hook as a bearer token. At least 16 characters. With a
        /// protocol of Apereo CAS, it is `user:password` for Basic authentication.
        secret: Option<Secret> = "", Reload;
        /// Maximum duration of a call, including the connection and the whole response.
        timeout: ConfigDuration = "2s" in "100ms"..="10s", Reload;
        /// Whether logins continue when the hook fails. Its attributes are then unknown.
        optional: bool = "false", Reload;
        /// Names of the attributes that the hook may add. Castor ignores all others.
        attributes: Vec<String> = "", Reload;
        /// Ids of the service definitions for which the hook is also called before the first ticket
        /// of a session, as strings. `*` means all.
        services: Vec<String> = "", Reload;
    }
}

const MIN_SECRET_CHARS: usize = 16;

impl HookConfig {
    /// Returns whether the hook is called before the first ticket for a service. Built-in services
    /// have negative ids and are excluded.
    pub fn applies_to_service(&self, service: i64) -> bool {
        let matches_service = |entry: &String| entry == "*" || entry.parse() == Ok(service);
        self.url.is_some() && service >= 0 && self.services.iter().any(matches_service)
    }

    pub(super) fn validate(&self, reader: &mut SettingReader<'_>, config: &Config) {
        let Some(url) = &self.url else { return };
        if !is_secure_url(url) {
            reader.report("hook.url", "must be an https:// URL without a user name");
        }
        let is_valid = |secret: &str| {
            secret.len() >= MIN_SECRET_CHARS && secret.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !self
            .secret
            .as_ref()
            .map(Secret::reveal)
            .is_some_and(is_valid)
        {
            let message = "must have at least 16 ASCII characters and no spaces, so that the hook can recognize Castor";
            reader.report("hook.secret", message);
        }
        let is_id = |entry: &String| entry == "*" || entry.parse::<u64>().is_ok();
        if !self.services.iter().all(is_id) {
            reader.report(
                "hook.services",
                "must list ids of service definitions, or `*`",
            );
        }
        if self.protocol == HookProtocol::ApereoAccess && self.services.is_empty() {
            reader.report(
                "hook.services",
                "must list the services whose access the endpoint decides",
            );
        }
        let is_listed = |name: &String| {
            self.attributes
                .iter()
                .any(|entry| entry.eq_ignore_ascii_case(name))
        };
        if config
            .factors
            .duo
            .user_attribute
            .as_ref()
            .is_some_and(is_listed)
        {
            let message = "must not include factors.duo.user_attribute, because the hook could then name another user at Duo";
            reader.report("hook.attributes", message);
        }
        if config.http.public_url.is_none() {
            let message = "must be set, because the login hook may redirect users back to it";
            reader.report("http.public_url", message);
        }
    }
}
