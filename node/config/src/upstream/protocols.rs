//! The protocol-specific settings of `[[authn.upstream]]`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::Deserialize;

use super::{InvalidSetting, as_value};
use crate::types::Cidr;

/// Authorization request parameters that Castor sets itself.
const RESERVED_PARAMETERS: [&str; 12] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "max_age",
    "nonce",
    "redirect_uri",
    "request",
    "request_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// The protocol of an external IdP, with its settings.
#[derive(Clone, Copy, Debug)]
pub enum UpstreamProtocolConfig<'a> {
    /// OpenID Connect.
    Oidc(&'a OidcUpstreamConfig),
    /// GitHub's variant of OAuth 2.
    GitHub(&'a GitHubUpstreamConfig),
    /// SAML 2.
    Saml(&'a SamlUpstreamConfig),
    /// CAS 2 or 3.
    Cas(&'a CasUpstreamConfig),
    /// A trusted proxy identifies the user in a header.
    Header(&'a HeaderUpstreamConfig),
}

/// An OpenID Connect provider.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcUpstreamConfig {
    /// The issuer URL, which is the base of `/.well-known/openid-configuration`.
    pub issuer: String,
    /// The URL of the discovery document, if it is elsewhere or has parameters.
    pub discovery_url: Option<String>,
    /// Defaults to `client_secret_post` if the provider supports it, and otherwise to
    /// `client_secret_basic`.
    pub client_authentication: Option<UpstreamClientAuthMethod>,
    /// Castor's client id at the provider.
    pub client_id: String,
    /// The file with the client secret.
    pub client_secret_file: PathBuf,
    /// The scopes to request, separated by spaces.
    #[serde(default = "default_oidc_scope")]
    pub scope: String,
    /// Additional authorization request parameters, such as `domain_hint`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// The accepted tenants of a multi-tenant Entra ID issuer.
    #[serde(default)]
    pub tenants: Vec<String>,
}

/// How a client sends its secret to the token endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum UpstreamClientAuthMethod {
    /// In the `Authorization` header.
    #[serde(rename = "client_secret_basic")]
    Basic,
    /// In the request body.
    #[serde(rename = "client_secret_post")]
    Post,
}

/// GitHub or GitHub Enterprise.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GitHubUpstreamConfig {
    /// The URL of GitHub Enterprise Server, or `https://NAME.ghe.com`.
    pub url: Option<String>,
    /// The API URL, if it differs from the default for `url`.
    pub api_url: Option<String>,
    /// Castor's client id at GitHub.
    pub client_id: String,
    /// The file with the client secret.
    pub client_secret_file: PathBuf,
}

/// A SAML 2 IdP or federation.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SamlUpstreamConfig {
    /// The metadata URL. If it contains `{0}`, each IdP is fetched on demand by its entity id
    /// (MDQ).
    pub metadata_url: Option<String>,
    /// The file with its metadata.
    pub metadata_file: Option<PathBuf>,
    /// PEM file with the certificates that are trusted to sign the metadata.
    pub signer_file: Option<PathBuf>,
    /// The IdP's entity id, if the metadata has several.
    pub provider: Option<String>,
    /// The discovery service at which users choose their IdP.
    pub discovery_url: Option<String>,
    /// Restricts a federation to IdPs with one of these entity categories or certifications.
    #[serde(default)]
    pub categories: Vec<String>,
    /// Castor's entity id as an SP. Defaults to the URL of its metadata.
    pub entity_id: Option<String>,
    /// PEM files, each with an RSA key of Castor and its certificate. The first signs, and all decrypt.
    pub key_files: Vec<PathBuf>,
    /// The NameID format to request.
    pub name_id_format: Option<String>,
}

/// A CAS server.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CasUpstreamConfig {
    /// The base URL, without `/login`.
    pub url: String,
    /// The version of the protocol: 2 or 3.
    #[serde(default = "default_cas_version")]
    pub version: u8,
}

/// A proxy that has checked a Kerberos ticket or a certificate.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeaderUpstreamConfig {
    /// The addresses from which the headers are accepted. A proxy on a Unix socket needs no entry.
    #[serde(deserialize_with = "as_value")]
    pub proxies: Vec<Cidr>,
    /// The file with the value of the header `Castor-Proxy-Secret`, which browsers do not know.
    pub secret_file: PathBuf,
}

fn default_oidc_scope() -> String {
    "openid profile email".to_owned()
}

fn default_cas_version() -> u8 {
    3
}

/// Returns whether a URL uses HTTPS, or HTTP on loopback. URLs with user info or a fragment are
/// rejected.
pub fn is_secure_url(url: &str) -> bool {
    let Ok(uri) = url.parse::<http::Uri>() else {
        return false;
    };
    let host = uri.host().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    let has_user = uri
        .authority()
        .is_some_and(|authority| authority.as_str().contains('@'));
    match uri.scheme_str() {
        _ if host.is_empty() || has_user || url.contains('#') => false,
        Some("https") => true,
        Some("http") => is_local,
        _ => false,
    }
}

fn require_secure_url(key: &'static str, url: &str) -> Result<(), InvalidSetting> {
    let message = || format!("{url:?} is not an https:// URL");
    is_secure_url(url)
        .then_some(())
        .ok_or_else(|| (key, message()))
}

fn ensure(condition: bool, key: &'static str, message: &str) -> Result<(), InvalidSetting> {
    condition
        .then_some(())
        .ok_or_else(|| (key, message.to_owned()))
}

impl UpstreamProtocolConfig<'_> {
    /// Returns the protocol name, which is also the prefix of its settings.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Oidc(_) => "oidc",
            Self::GitHub(_) => "github",
            Self::Saml(_) => "saml",
            Self::Cas(_) => "cas",
            Self::Header(_) => "header",
        }
    }

    pub(super) fn validate(self) -> Result<(), InvalidSetting> {
        match self {
            Self::Oidc(oidc) => oidc.validate(),
            Self::GitHub(github) => {
                let mut url = github.url.iter();
                url.try_for_each(|url| require_secure_url("github.url", url))?;
                github
                    .api_url
                    .iter()
                    .try_for_each(|url| require_secure_url("github.api_url", url))?;
                ensure(!github.client_id.is_empty(), "github.client_id", "is empty")
            }
            Self::Saml(saml) => saml.validate(),
            Self::Cas(cas) => {
                require_secure_url("cas.url", &cas.url)?;
                let is_base = !cas.url.contains('?') && !cas.url.ends_with("/login");
                ensure(is_base, "cas.url", "must end before /login")?;
                let is_supported = matches!(cas.version, 2 | 3);
                ensure(is_supported, "cas.version", "must be 2 or 3")
            }
            Self::Header(_) => Ok(()),
        }
    }
}

impl OidcUpstreamConfig {
    fn validate(&self) -> Result<(), InvalidSetting> {
        require_secure_url("oidc.issuer", &self.issuer)?;
        let is_issuer = !self.issuer.contains('?') && !self.issuer.contains("/.well-known");
        ensure(
            is_issuer,
            "oidc.issuer",
            "must end before /.well-known; see oidc.discovery_url",
        )?;
        self.discovery_url
            .iter()
            .try_for_each(|url| require_secure_url("oidc.discovery_url", url))?;
        ensure(!self.client_id.is_empty(), "oidc.client_id", "is empty")?;
        let has_openid = self.scope.split(' ').any(|scope| scope == "openid");
        let message = "must contain openid, with spaces between the scopes";
        ensure(has_openid, "oidc.scope", message)?;
        let mut names = self.parameters.keys();
        match names.find(|name| RESERVED_PARAMETERS.contains(&name.as_str())) {
            Some(name) => Err(("oidc.parameters", format!("Castor sets {name} itself"))),
            None => Ok(()),
        }
    }
}

impl SamlUpstreamConfig {
    /// Returns whether the metadata of each IdP is fetched on demand.
    pub fn uses_mdq(&self) -> bool {
        let url = self.metadata_url.as_ref();
        url.is_some_and(|url| url.contains("{0}"))
    }

    fn validate(&self) -> Result<(), InvalidSetting> {
        let has_one_source = self.metadata_url.is_some() != self.metadata_file.is_some();
        let message = "set either this or saml.metadata_file";
        ensure(has_one_source, "saml.metadata_url", message)?;
        if let Some(url) = &self.metadata_url {
            let url = url.replace("{0}", "0");
            // Signed metadata may be fetched over plain HTTP.
            let signed = self.signer_file.as_ref().and(url.strip_prefix("http://"));
            let url_to_check = signed.map_or_else(|| url.clone(), |rest| format!("https://{rest}"));
            require_secure_url("saml.metadata_url", &url_to_check)?;
        }
        if let Some(url) = &self.discovery_url {
            require_secure_url("saml.discovery_url", url)?;
            let message = "is for one IdP, and saml.discovery_url for many: remove one of them";
            ensure(self.provider.is_none(), "saml.provider", message)?;
            let is_signed = self.signer_file.is_some() || self.metadata_file.is_some();
            let message = "must name the certificate with which the federation signs its metadata";
            ensure(is_signed, "saml.signer_file", message)?;
        } else {
            let has_provider = self.provider.is_some() || !self.uses_mdq();
            let message = "has {0}, so set saml.provider or saml.discovery_url";
            ensure(has_provider, "saml.metadata_url", message)?;
        }
        let message = "is empty: name a PEM file with a private key and its certificate";
        ensure(!self.key_files.is_empty(), "saml.key_files", message)
    }
}
