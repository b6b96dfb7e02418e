//! `[passkeys]`: signing in without a password.

use super::Config;
use super::console::Operator;
use super::schema::{Reader, section};
use super::types::Cidr;

section! {
    /// [Passkeys](../operating/passkeys.md): passwordless login (WebAuthn) with face, fingerprint
    /// or PIN.
    pub struct Passkeys("passkeys") {
        /// Users who may log in with a passkey: `*` for all users, user names, or `attribute=value`
        /// for all users with that attribute value. If empty, passkeys are disabled, including
        /// those already registered.
        allowed: Vec<Operator> = "", Shared;
        /// Whether users without a passkey are offered one after login, at most once every 30 days
        /// per browser.
        offer: bool = "true", Shared;
        /// Networks of shared computers. Users in these networks are not offered a passkey and
        /// cannot create one.
        shared_networks: Vec<Cidr> = "", Shared;
    }
}

impl Passkeys {
    /// Whether anybody may use one.
    pub fn is_on(&self) -> bool {
        !self.allowed.is_empty()
    }

    /// Notes what passkeys need of other keys.
    pub(super) fn check(&self, reader: &mut Reader<'_>, config: &Config) {
        if !self.is_on() {
            return;
        }
        let mut needs = |says: &str| reader.note_key("passkeys.allowed", says);
        if config.http.public_url.is_none() {
            needs("needs http.public_url, because a passkey works only at one host");
        }
        if config.target_voters().is_empty() {
            needs(
                "needs factors.voters, the quorum that prevents a passkey login from being \
                 replayed",
            );
        }
        if let Some(one) = config
            .authn
            .sql
            .0
            .iter()
            .find(|one| one.id_column.is_none())
        {
            needs(&format!(
                "the database {} has no id_column, so a passkey would also work for a later user with the same name; set it",
                one.name
            ));
        }
        if config.authn.rest.url.is_some() {
            needs(
                "cannot be used with authn.rest, because Castor cannot ask it without a password whether a user may still log in",
            );
        }
        let mut directories = config.authn.ldap.0.iter();
        if let Some(one) =
            directories.find(|one| one.person_id.as_deref().map(str::trim) == Some(""))
        {
            needs(&format!(
                "the directory {} has an empty person_id, so a passkey would also work for a \
                 later user with the same name; remove that line",
                one.name
            ));
        }
        let mut directories = config.authn.ldap.0.iter();
        if let Some(one) = directories.find(|one| one.bind_as.is_some() && one.bind_dn.is_none()) {
            needs(&format!(
                "the directory {} has no bind_dn, so Castor cannot check without a password \
                 whether a user may still log in; set bind_dn",
                one.name
            ));
        }
    }
}
