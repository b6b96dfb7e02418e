//! `[passkeys]`: passwordless login.

use super::Config;
use super::console::UserSelector;
use super::schema::{SettingReader, section};
use super::types::Cidr;

section! {
    /// [Passkeys](../operating/passkeys.md): passwordless login (WebAuthn) with face, fingerprint
    /// or PIN.
    pub struct PasskeyConfig("passkeys") {
        /// Users who may log in with a passkey: `*` for all users, user names, or `attribute=value`
        /// for all users with that attribute value. If empty, passkeys are disabled, including
        /// those already registered.
        allowed: Vec<UserSelector> = "", Shared;
        /// Whether users without a passkey are offered one after login, at most once every 30 days
        /// per browser.
        offer: bool = "true", Shared;
        /// Networks of shared computers. Users in these networks are not offered a passkey and
        /// cannot create one.
        shared_networks: Vec<Cidr> = "", Shared;
    }
}

impl PasskeyConfig {
    /// Returns whether any user may log in with a passkey.
    pub fn is_enabled(&self) -> bool {
        !self.allowed.is_empty()
    }

    /// Checks the settings in other sections that passkeys depend on.
    pub(super) fn validate(&self, reader: &mut SettingReader<'_>, config: &Config) {
        if !self.is_enabled() {
            return;
        }
        let mut report = |message: &str| reader.report("passkeys.allowed", message);
        if config.http.public_url.is_none() {
            report("needs http.public_url, because a passkey works only at one host");
        }
        if config.target_voters().is_empty() {
            report(
                "needs factors.voters, the quorum that prevents a passkey login from being \
                 replayed",
            );
        }
        if let Some(source) = config
            .authn
            .sql
            .0
            .iter()
            .find(|source| source.id_column.is_none())
        {
            report(&format!(
                "the database {} has no id_column, so a passkey would also work for a later user with the same name; set it",
                source.name
            ));
        }
        if config.authn.rest.url.is_some() {
            report(
                "cannot be used with authn.rest, because Castor cannot ask it without a password whether a user may still log in",
            );
        }
        let mut directories = config.authn.ldap.0.iter();
        if let Some(source) =
            directories.find(|source| source.person_id.as_deref().map(str::trim) == Some(""))
        {
            report(&format!(
                "the directory {} has an empty person_id, so a passkey would also work for a \
                 later user with the same name; remove that line",
                source.name
            ));
        }
        let mut directories = config.authn.ldap.0.iter();
        if let Some(source) =
            directories.find(|source| source.bind_as.is_some() && source.bind_dn.is_none())
        {
            report(&format!(
                "the directory {} has no bind_dn, so Castor cannot check without a password \
                 whether a user may still log in; set bind_dn",
                source.name
            ));
        }
    }
}
