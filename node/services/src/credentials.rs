//! Describes the credentials of a login with the class and handler names of Apereo CAS, which CAS
//! services receive as authentication attributes.

use std::borrow::Cow;

use castor_user::{FactorProof, LoginFacts, LoginMethod, UpstreamLogin};

use super::factors::Factor;

/// One credential that the user presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    /// The value of `credentialType`.
    pub class: &'static str,
    /// The value of `authenticationMethod` and `successfulAuthenticationHandlers`.
    pub handler: Cow<'static, str>,
}

/// The credentials of one login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginCredentials {
    first: Credential,
    second: Option<Credential>,
}

impl LoginCredentials {
    /// Describes a login of a user whose account source is named `handler`.
    pub fn new(login: &LoginFacts, handler: &str) -> Self {
        let first_handler = match login.method {
            LoginMethod::Password => reported_name(handler),
            LoginMethod::Passkey { .. } => describe_factor(Factor::SecurityKey).handler,
            LoginMethod::Upstream(_) => UpstreamLogin::HANDLER.into(),
        };
        let first = Credential {
            class: credential_class(&login.method),
            handler: first_handler,
        };

        // A passkey is its own second factor, and the factors of an IdP are not known.
        let is_presented = login.method == LoginMethod::Password
            && login.factor_proof() == Some(FactorProof::Presented);
        // Duo may have two ids, of which the last is its default id.
        let factor = login.factor_ids().last().and_then(|id| Factor::parse(id));
        let second = factor.filter(|_| is_presented).map(describe_factor);

        Self { first, second }
    }

    /// Returns the first factor, and then the second if there is one.
    pub fn iter(&self) -> impl Iterator<Item = &Credential> {
        std::iter::once(&self.first).chain(&self.second)
    }
}

/// Returns the `credentialType` of a first factor.
pub(crate) fn credential_class(method: &LoginMethod) -> &'static str {
    match method {
        LoginMethod::Password => "UsernamePasswordCredential",
        LoginMethod::Passkey { .. } => "WebAuthnCredential",
        LoginMethod::Upstream(_) => "ClientCredential",
    }
}

/// A source with Castor's default name is reported under the default name in Apereo CAS.
fn reported_name(handler: &str) -> Cow<'static, str> {
    match handler {
        "file" => "Static Credentials".into(),
        "ldap" => "LdapAuthenticationHandler".into(),
        "rest" => "RestAuthenticationHandler".into(),
        "sql" => "QueryDatabaseAuthenticationHandler".into(),
        name => name.to_owned().into(),
    }
}

fn describe_factor(factor: Factor) -> Credential {
    let (class, handler) = match factor {
        Factor::SecurityKey => ("WebAuthnCredential", "WebAuthnAuthenticationHandler"),
        Factor::Totp => (
            "GoogleAuthenticatorTokenCredential",
            "GoogleAuthenticatorAuthenticationHandler",
        ),
        Factor::Duo => (
            "DuoSecurityUniversalPromptCredential",
            "DuoSecurityAuthenticationHandler",
        ),
    };
    Credential {
        class,
        handler: handler.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(login: &LoginFacts, handler: &str) -> Vec<String> {
        let credentials = LoginCredentials::new(login, handler);
        let to_text = |item: &Credential| format!("{} {}", item.class, item.handler);
        credentials.iter().map(to_text).collect()
    }

    #[test]
    fn only_a_presented_factor_is_a_second_credential() {
        let password = "UsernamePasswordCredential staff";
        let mut login = LoginFacts::default();
        assert_eq!(describe(&login, "staff"), [password]);

        login.set_factor("mfa-gauth", FactorProof::TrustedBrowser);
        assert_eq!(describe(&login, "staff"), [password]);

        login.set_duo_factor("campus-duo", "mfa-duo");
        let duo = "DuoSecurityUniversalPromptCredential DuoSecurityAuthenticationHandler";
        assert_eq!(describe(&login, "staff"), [password, duo]);
    }

    #[test]
    fn login_without_a_password_does_not_name_the_account_source() {
        let mut login = LoginFacts::default();
        login.set_factor("mfa-webauthn", FactorProof::Presented);

        login.method = LoginMethod::Passkey { is_expired: false };
        let passkey = "WebAuthnCredential WebAuthnAuthenticationHandler";
        assert_eq!(describe(&login, "ldap"), [passkey]);

        login.method = LoginMethod::from_idp_name("entra");
        let delegated = "ClientCredential DelegatedClientAuthenticationHandler";
        assert_eq!(describe(&login, "ldap"), [delegated]);
    }
}
