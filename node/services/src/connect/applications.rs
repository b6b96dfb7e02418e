//! Well-known applications: where each wants people back, and its settings in its own words.
//!
//! The names of the settings are those of the applications' own manuals and sources. The texts are in `settings/`.

use castor_api::oidc::{OidcAddresses, OidcClient};
use castor_url::Url;
use serde_json::Value as Json;

/// A well-known application.
#[derive(Debug)]
pub struct Application {
    /// As a command names it.
    pub name: &'static str,
    /// As people name it.
    pub title: &'static str,
    /// An address as operators give it.
    pub example: &'static str,
    /// Where the settings stand: a file, or a page.
    pub place: &'static str,
    /// What follows the address in its redirect URIs. The first is the usual one.
    callbacks: &'static [&'static str],
    /// The same for the endpoint that takes logout tokens, if it has one.
    back_channel: Option<&'static str>,
    /// The same for its `post_logout_redirect_uri`.
    after_logout: &'static [&'static str],
    settings: &'static str,
}

/// All of them.
pub static APPLICATIONS: [Application; 10] = [
    Application {
        name: "dspace",
        title: "DSpace",
        example: "https://repository.example.org/server",
        place: "[dspace]/config/local.cfg",
        callbacks: &["/api/authn/oidc"],
        back_channel: None,
        after_logout: &[],
        settings: include_str!("settings/dspace.txt"),
    },
    Application {
        name: "gitea",
        title: "Gitea, Forgejo",
        example: "https://git.example.org",
        place: "gitea admin",
        callbacks: &["/user/oauth2/castor/callback"],
        back_channel: None,
        after_logout: &["/"],
        settings: include_str!("settings/gitea.txt"),
    },
    Application {
        name: "gitlab",
        title: "GitLab",
        example: "https://gitlab.example.org",
        place: "/etc/gitlab/gitlab.rb",
        callbacks: &["/users/auth/openid_connect/callback"],
        back_channel: None,
        after_logout: &["/"],
        settings: include_str!("settings/gitlab.txt"),
    },
    Application {
        name: "grafana",
        title: "Grafana",
        example: "https://grafana.example.org",
        place: "/etc/grafana/grafana.ini",
        callbacks: &["/login/generic_oauth"],
        back_channel: None,
        after_logout: &["/login"],
        settings: include_str!("settings/grafana.txt"),
    },
    Application {
        name: "jupyterhub",
        title: "JupyterHub",
        example: "https://hub.example.org",
        place: "jupyterhub_config.py",
        callbacks: &["/hub/oauth_callback"],
        back_channel: None,
        after_logout: &["/"],
        settings: include_str!("settings/jupyterhub.txt"),
    },
    Application {
        name: "keycloak",
        title: "Keycloak",
        example: "https://id.example.org/realms/campus",
        place: "Identity providers > OpenID Connect v1.0",
        callbacks: &["/broker/castor/endpoint"],
        back_channel: Some("/protocol/openid-connect/logout/backchannel-logout"),
        after_logout: &["/broker/castor/endpoint/logout_response"],
        settings: include_str!("settings/keycloak.txt"),
    },
    Application {
        name: "mod_auth_openidc",
        title: "Apache, mod_auth_openidc",
        example: "https://www.example.org/secure",
        place: "Apache",
        callbacks: &["/redirect_uri"],
        back_channel: Some("/redirect_uri?logout=backchannel"),
        after_logout: &["/"],
        settings: include_str!("settings/mod_auth_openidc.txt"),
    },
    Application {
        name: "moodle",
        title: "Moodle",
        example: "https://moodle.example.org",
        place: "Site administration > Server > OAuth 2 services > Custom",
        callbacks: &["/admin/oauth2callback.php"],
        back_channel: None,
        after_logout: &[],
        settings: include_str!("settings/moodle.txt"),
    },
    Application {
        name: "nextcloud",
        title: "Nextcloud",
        example: "https://cloud.example.org",
        place: "occ, user_oidc",
        // The second one counts where the web server does not rewrite addresses.
        callbacks: &["/apps/user_oidc/code", "/index.php/apps/user_oidc/code"],
        back_channel: Some("/index.php/apps/user_oidc/backchannel-logout/castor"),
        after_logout: &["/"],
        settings: include_str!("settings/nextcloud.txt"),
    },
    Application {
        name: "oauth2-proxy",
        title: "oauth2-proxy",
        example: "https://app.example.org",
        place: "oauth2-proxy.cfg",
        callbacks: &["/oauth2/callback"],
        back_channel: None,
        after_logout: &["/"],
        settings: include_str!("settings/oauth2-proxy.txt"),
    },
];

/// Stands in the settings for a secret that is not at hand.
const NO_SECRET: &str = "CLIENT-SECRET";

impl Application {
    /// The application with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        APPLICATIONS.iter().find(|one| one.name == name)
    }

    /// The redirect URIs of the application at an address, which may be one of them already.
    pub fn redirect_uris(&self, address: &str) -> Vec<String> {
        let address = address.trim_end_matches('/');
        if self.callbacks.iter().any(|end| address.ends_with(end)) {
            return vec![address.to_owned()];
        }
        let callbacks = self.callbacks.iter();
        callbacks.map(|end| format!("{address}{end}")).collect()
    }

    /// The address of the application, from its redirect URIs.
    fn address<'u>(&self, uris: &'u [String]) -> Option<&'u str> {
        let first = uris.first()?;
        self.callbacks
            .iter()
            .filter_map(|end| first.strip_suffix(end))
            .min_by_key(|address| address.len())
    }

    /// Adds the logout URLs of the application to a definition that has its redirect URIs.
    pub fn register_logout(&self, document: &mut Json) {
        let uris = document["serviceId"]
            .as_str()
            .and_then(super::uris_of)
            .unwrap_or_default();
        let Some(address) = self.address(&uris) else {
            return;
        };
        let ends = self.back_channel.iter().chain(self.after_logout);
        let urls: Vec<String> = ends.map(|end| format!("{address}{end}")).collect();
        if !urls.is_empty() {
            document["logoutUrl"] = urls.join(",").into();
            document["logoutType"] = self.back_channel.map_or("NONE", |_| "BACK_CHANNEL").into();
        }
    }

    /// Whether redirect URIs are where this application has them.
    pub fn fits(&self, uris: &[String]) -> bool {
        let usual = self.callbacks.first();
        usual.is_some_and(|end| uris.iter().any(|uri| uri.ends_with(end)))
    }

    /// Its settings for this client; `None` if a value has characters that mean something else there.
    pub fn settings(&self, client: &OidcClient, provider: &OidcAddresses) -> Option<String> {
        let value = |name: &str| -> Option<&str> {
            Some(match name {
                "issuer" => &provider.issuer,
                "authorization_endpoint" => &provider.authorization_endpoint,
                "token_endpoint" => &provider.token_endpoint,
                "userinfo_endpoint" => &provider.userinfo_endpoint,
                "end_session_endpoint" => &provider.end_session_endpoint,
                "address" => self.address(&client.redirect_uris).or(Some(self.example))?,
                "provider_host" => Url::parse(&provider.issuer)?.host_and_port(),
                "client_id" => &client.client_id,
                "client_secret" => client.client_secret.as_deref().unwrap_or(NO_SECRET),
                "redirect_uri" => client.redirect_uris.first()?,
                _ => return None,
            })
        };
        let mut parts = self.settings.split('{');
        let mut text = parts.next()?.to_owned();
        for part in parts {
            // Other braces belong to the application's own syntax.
            let known = part.split_once('}');
            match known.filter(|(name, _)| is_name(name)) {
                Some((name, rest)) => {
                    text.push_str(value(name).filter(|value| is_plain(value))?);
                    text.push_str(rest);
                }
                None => {
                    text.push('{');
                    text.push_str(part);
                }
            }
        }
        Some(text)
    }
}

fn is_name(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_')
}

/// Whether a value means itself in every file and command.
fn is_plain(value: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-._~:/?=&%+@".contains(&b);
    value.bytes().all(is_plain)
}
