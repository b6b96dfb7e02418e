//! `[factors.duo]`: Duo's Universal Prompt as a second factor.

use std::path::Path;

use super::schema::{Reader, section};
use super::types::{DuoFailureMode, HostPort, PublicUrl};
use super::value::{Mismatch, Secret, Value, from_string};

section! {
    /// MFA with [Duo](../operating/factors.md#duo). Use the same settings in every node's configuration
    /// file.
    pub struct FactorsDuo("factors.duo") {
        /// "API hostname" of the application in the Duo Admin Panel. If unset, Duo is disabled.
        host: Option<DuoHost> = "", Reload;
        /// "Client ID" of the Duo application, formerly called the integration key.
        client_id: Option<String> = "", Reload;
        /// "Client secret" of the Duo application, formerly called the secret key.
        client_secret: Option<Secret> = "", Reload;
        /// What happens when Duo is unavailable. With `open`, the password alone is then enough to
        /// access services. `failureMode` in a service definition takes precedence.
        failure_mode: DuoFailureMode = "closed", Reload;
        /// Attribute that holds the Duo user name. Defaults to the user name. Users must not be
        /// able to edit this attribute.
        user_attribute: Option<String> = "", Reload;
        /// MFA provider id that service definitions can use for Duo, in addition to `mfa-duo`. It
        /// must contain `duo`.
        id: String = "mfa-duo", Reload;
        /// Whether Duo may enroll, or let through, users it does not know. If so, users who have an
        /// authenticator app or a security key in Castor can use Duo only for services whose
        /// definition names it. Set it to `false` if Duo's "New User policy" denies access.
        self_enrolment: bool = "true", Reload;
    }
}

const CLIENT_ID_CHARS: usize = 20;
const CLIENT_SECRET_CHARS: usize = 40;

impl FactorsDuo {
    /// The usual id of Duo in definitions and sessions.
    pub const ID: &str = "mfa-duo";

    /// Whether people can be sent to Duo.
    pub fn is_set_up(&self) -> bool {
        self.host.is_some()
    }

    /// Whether an id can be one of Duo. Definitions are read without the configuration, and must refuse other ids.
    pub fn can_be_id(id: &str) -> bool {
        id.to_ascii_lowercase().contains("duo")
    }

    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>, public_url: Option<&PublicUrl>) {
        if !Self::can_be_id(&self.id) {
            let says = "must contain `duo`; use mfa-duo in the service definitions instead";
            reader.note_key("factors.duo.id", says);
        }
        let secret = self.client_secret.as_ref().map(Secret::reveal);
        if !self.is_set_up() {
            if self.client_id.is_some() || secret.is_some() {
                let says = "must be set to the API hostname in Duo's Admin Panel, because a Duo client \
                     is configured";
                reader.note_key("factors.duo.host", says);
            }
            return;
        }
        for (key, value, length) in [
            ("client_id", self.client_id.as_deref(), CLIENT_ID_CHARS),
            ("client_secret", secret, CLIENT_SECRET_CHARS),
        ] {
            if value.is_none_or(|value| value.len() != length) {
                let says = format!("must have {length} characters; copy it from Duo's Admin Panel");
                reader.note_key(&format!("factors.duo.{key}"), &says);
            }
        }
        if public_url.is_none() {
            let says = "must be set, because Duo redirects users back to it";
            reader.note_key("http.public_url", says);
        }
    }
}

/// Duo's host as it stands in URLs: in lower case, and with a port unless that is 443.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuoHost(pub String);

impl Value for DuoHost {
    const EXPECTED: &'static str = "a host such as \"api-1234abcd.duosecurity.com\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let read = |text: String| HostPort::from_toml(&toml::Value::String(text), base);
            let place = read(text.to_owned()).or_else(|_| read(format!("{text}:443")))?;
            let place = place.to_string().to_ascii_lowercase();
            Ok(Self(place.trim_end_matches(":443").to_owned()))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Sources, load_text};

    const GOOD: &str = "[http]\npublic_url = \"https://sso.example.edu/cas\"\n[factors.duo]\n\
                        host = \"API-1.example.com:443\"\nclient_id = \"DIAAAAAAAAAAAAAAAAAA\"\n\
                        client_secret = \"0123456789012345678901234567890123456789\"\n";

    #[test]
    fn mistakes_name_their_key() {
        let sources = Sources {
            file: Some("castor.toml".into()),
            ..Sources::default()
        };
        let duo = load_text(&sources, GOOD).unwrap().config.factors.duo;
        assert_eq!(duo.host.unwrap().0, "api-1.example.com");
        for (good, wrong, key) in [
            ("API-1", "https://api-1", "factors.duo.host"),
            ("host =", "# host =", "factors.duo.host"),
            ("DIA", "DI", "factors.duo.client_id"),
            ("client_secret", "# client_secret", "duo.client_secret"),
            ("public_url", "# public_url", "http.public_url"),
            ("host =", "id = \"mfa-gauth\"\nhost =", "factors.duo.id"),
        ] {
            let error = load_text(&sources, &GOOD.replace(good, wrong)).unwrap_err();
            assert!(error.to_string().contains(key), "{wrong}: {error}");
        }
    }
}
