//! Authentication by a reverse proxy, which verifies a Kerberos ticket or a certificate and passes
//! the identity in headers.
//!
//! *Security*: any client can send a header, and a proxy forwards those that it does not set. The
//! headers are therefore trusted only together with a secret that the proxy adds after its check.

use castor_config::upstream;
use http::HeaderMap;

use crate::errors::ProviderSettingError;
use crate::exchange::{CallbackMessage, UpstreamClaims, UpstreamError, invalid};
use crate::provider::{UpstreamProvider, read_secret};

const SECRET_HEADER: &str = "Castor-Proxy-Secret";
pub(crate) const MIN_SECRET_CHARS: usize = 24;

pub(crate) struct HeaderUpstream {
    settings: upstream::HeaderUpstreamConfig,
    /// Digests are compared in constant time.
    secret_hash: blake3::Hash,
}

/// Returns the value of a header, or an error if it is repeated.
fn single_header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, UpstreamError> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    if values.next().is_some() {
        let detail = format!(
            "the header {name} is repeated; configure the reverse proxy to set it, not append it"
        );
        return Err(invalid(detail));
    }
    let text = first.and_then(|value| std::str::from_utf8(value.as_bytes()).ok());
    // Apache sends `(null)` for an unset variable.
    Ok(text.filter(|text| !["", "(null)"].contains(text)))
}

impl HeaderUpstream {
    pub(crate) fn load(
        settings: &upstream::HeaderUpstreamConfig,
    ) -> Result<Self, ProviderSettingError> {
        let secret = read_secret("header.secret_file", &settings.secret_file)?;
        // Castor accepts this secret from others, so the stricter check applies.
        castor_util::placeholder::check_secret(&secret).map_err(|error| {
            let path = settings.secret_file.clone();
            ProviderSettingError::Placeholder("header.secret_file", path, error)
        })?;
        if secret.len() < MIN_SECRET_CHARS {
            return Err(ProviderSettingError::ShortSecret(
                settings.secret_file.clone(),
            ));
        }
        Ok(Self {
            settings: settings.clone(),
            secret_hash: blake3::hash(secret.as_bytes()),
        })
    }

    pub(crate) fn verify_response(
        &self,
        provider: &UpstreamProvider,

        message: &CallbackMessage<'_>,
    ) -> Result<UpstreamClaims, UpstreamError> {
        let Some((headers, peer)) = message.connection else {
            return Err(invalid("header authentication works only at /login/NAME"));
        };
        let mut proxies = self.settings.proxies.iter();
        if let Some(peer) = peer.filter(|peer| !proxies.any(|proxy| proxy.contains(*peer))) {
            return Err(invalid(format!(
                "header.proxies: the request came from {peer}, which is not listed"
            )));
        }
        let presented = single_header(headers, SECRET_HEADER)?
            .map(|presented| blake3::hash(presented.as_bytes()));
        if presented != Some(self.secret_hash) {
            return Err(invalid(format!(
                "the header {SECRET_HEADER} is missing or wrong"
            )));
        }
        let mut claims = UpstreamClaims::default();
        for name in provider.referenced_claims() {
            let value =
                single_header(headers, name)?.filter(|_| !name.eq_ignore_ascii_case(SECRET_HEADER));
            let attribute = value.map(|value| (name.to_owned(), vec![value.to_owned()]));
            claims.attributes.extend(attribute);
        }
        Ok(claims)
    }
}
