//! `[factors.duo]`: Duo's Universal Prompt as a second factor.

use std::path::Path;

use super::schema::{SettingReader, section};
use super::types::{DuoFailureMode, HostPort, PublicUrl};
use super::value::{Secret, SettingValue, ValueError, from_string};

section! {
    /// MFA with [Duo](../operating/factors.md#duo). Use the same settings in every node's configuration
    /// file.
    pub struct DuoConfig("factors.duo") {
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

impl DuoConfig {
    /// Duo's default provider id in service definitions and sessions.
    pub const ID: &str = "mfa-duo";

    /// Returns whether Duo is configured.
    pub fn is_enabled(&self) -> bool {
        self.host.is_some()
    }

    /// Returns whether a provider id can refer to Duo. Service definitions are parsed without the
    /// configuration, and must reject other ids.
    pub fn is_valid_id(id: &str) -> bool {
        id.to_ascii_lowercase().contains("duo")
    }

    pub(super) fn validate(&self, reader: &mut SettingReader<'_>, public_url: Option<&PublicUrl>) {
        if !Self::is_valid_id(&self.id) {
            let message = "must contain `duo`; use mfa-duo in the service definitions instead";
            reader.report("factors.duo.id", message);
        }
        let secret = self.client_secret.as_ref().map(Secret::reveal);
        if !self.is_enabled() {
            if self.client_id.is_some() || secret.is_some() {
                let message = "must be set to the API hostname in Duo's Admin Panel, because a Duo client \
                     is configured";
                reader.report("factors.duo.host", message);
            }
            return;
        }
        for (key, value, length) in [
            ("client_id", self.client_id.as_deref(), CLIENT_ID_CHARS),
            ("client_secret", secret, CLIENT_SECRET_CHARS),
        ] {
            if value.is_none_or(|value| value.len() != length) {
                let message =
                    format!("must have {length} characters; copy it from Duo's Admin Panel");
                reader.report(&format!("factors.duo.{key}"), &message);
            }
        }
        if public_url.is_none() {
            let message = "must be set, because Duo redirects users back to it";
            reader.report("http.public_url", message);
        }
    }
}

/// Duo's host as used in URLs: lowercase, with the port unless it is 443.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuoHost(pub String);

impl SettingValue for DuoHost {
    const EXPECTED: &'static str = "a host such as \"api-1234abcd.duosecurity.com\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let parse = |text: String| HostPort::from_toml(&toml::Value::String(text), base);
            let address = parse(text.to_owned()).or_else(|_| parse(format!("{text}:443")))?;
            let address = address.to_string().to_ascii_lowercase();
            Ok(Self(address.trim_end_matches(":443").to_owned()))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{ConfigSources, load_text};

    const VALID_CONFIG: &str = "[http]\npublic_url = \"https://sso.example.edu/cas\"\n[factors.duo]\n\
                        host = \"API-1.example.com:443\"\nclient_id = \"DIAAAAAAAAAAAAAAAAAA\"\n\
                        client_secret = \"0123456789012345678901234567890123456789\"\n";

    #[test]
    fn errors_name_the_setting() {
        let sources = ConfigSources {
            file: Some("castor.toml".into()),
            ..ConfigSources::default()
        };
        let duo = load_text(&sources, VALID_CONFIG)
            .unwrap()
            .config
            .factors
            .duo;
        assert_eq!(duo.host.unwrap().0, "api-1.example.com");
        for (valid, invalid, key) in [
            ("API-1", "https://api-1", "factors.duo.host"),
            ("host =", "# host =", "factors.duo.host"),
            ("DIA", "DI", "factors.duo.client_id"),
            ("client_secret", "# client_secret", "duo.client_secret"),
            ("public_url", "# public_url", "http.public_url"),
            ("host =", "id = \"mfa-gauth\"\nhost =", "factors.duo.id"),
        ] {
            let error = load_text(&sources, &VALID_CONFIG.replace(valid, invalid)).unwrap_err();
            assert!(error.to_string().contains(key), "{invalid}: {error}");
        }
    }
}
