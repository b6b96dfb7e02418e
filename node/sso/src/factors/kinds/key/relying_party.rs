//! Builds the WebAuthn relying party from the configuration.

use castor_factors::webauthn::RelyingParty;

use castor_config::Config;
use castor_url::Url;

/// Why imported security keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RpIdError {
    #[error("there are no security keys here: set http.public_url first")]
    NoPublicUrl,
    #[error(
        "these security keys work only for the host {host}, but this cluster registers keys \
         for {rp_id}. If users log in at {host} or a subdomain, set factors.key_host = \
         \"{host}\" before any key is registered here. Otherwise leave them out: users have \
         to register their keys again"
    )]
    Mismatch { host: String, rp_id: String },
}

/// Returns the relying party, or `None` if the public URL is missing or unsuitable for WebAuthn.
pub fn relying_party(config: &Config) -> Option<RelyingParty> {
    let public_origin = config
        .http
        .public_url
        .as_ref()
        .and_then(|url| url.url()?.origin());
    let configured = config.factors.key_origins.iter().cloned();
    let origins: Vec<String> = public_origin.into_iter().chain(configured).collect();
    let id = config.factors.key_host.clone();
    let id = id.or_else(|| Some(Url::parse(origins.first()?)?.host().to_owned()))?;
    let origins: Vec<&str> = origins.iter().map(String::as_str).collect();
    let party = RelyingParty::new(&id, &config.web.title, &origins);
    party
        .inspect_err(|error| tracing::warn!(%error, "security keys are off"))
        .ok()
}

/// Checks that keys that another server registered for `host` can be used with this configuration.
///
/// # Errors
/// Fails if this cluster has no relying party id, or a different one.
pub fn check_rp_id(config: &Config, host: &str) -> Result<(), RpIdError> {
    let party = relying_party(config).ok_or(RpIdError::NoPublicUrl)?;
    if party.id() != host {
        return Err(RpIdError::Mismatch {
            host: host.to_owned(),
            rp_id: party.id().to_owned(),
        });
    }
    Ok(())
}
