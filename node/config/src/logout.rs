//! `[logout]`: logout and single logout.

use super::schema::{SettingReader, section};

section! {
    /// Logout and single logout (SLO).
    pub struct LogoutConfig("logout") {
        /// Whether `/logout?service=…` redirects the browser to that URL, provided that it belongs
        /// to a registered service.
        follow_service_redirects: bool = "false", Shared;
        /// URL to redirect to after logout, unless the browser is redirected to a service.
        redirect_url: Option<String> = "", Shared;
        /// Whether users must confirm a logout.
        confirm: bool = "false", Shared;
        /// Whether Castor notifies the visited services when a session ends ([single
        /// logout](../operating/sessions.md#single-logout), SLO).
        tell_applications: bool = "true", Shared;
        /// Number of retries for a failed logout request. The delays are 1, 5, 25 and 125 seconds.
        retries: u8 = "3" in "0"..="4", Shared;
        /// Whether services are also notified when a session expires: within seconds after its
        /// maximum lifetime, or ten minutes after its idle timeout. Must be the same on every node.
        on_expiry: bool = "false", Shared;
    }
}

impl LogoutConfig {
    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        let is_http_url = |url: &str| {
            let uri = url.parse::<http::Uri>();
            uri.is_ok_and(|uri| {
                matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some()
            })
        };
        if self
            .redirect_url
            .as_deref()
            .is_some_and(|url| !is_http_url(url))
        {
            reader.report(
                "logout.redirect_url",
                "expected a URL such as \"https://www.example.org/\"",
            );
        }
    }
}
