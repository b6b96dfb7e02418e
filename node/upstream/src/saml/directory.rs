//! The metadata of one SAML provider or of a federation: from a file, fetched as a whole, or looked up for each entity id.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_api::upstream::UpstreamState;
use castor_config::upstream::{self, is_protected};
use castor_saml::keys::Certificate;
use castor_saml::metadata::{RemoteProvider, identity_providers};
use castor_util::percent::encode;
use castor_util::{clock, files};
use http::StatusCode;
use jiff::Timestamp;
use moka::future::Cache;

use crate::calls::{Calls, Question};
use crate::exchange::{Cause, Failure, invalid};
use crate::fetched::{Fetched, Need};
use crate::millis;

/// Longest metadata, and longest that is about one provider, in bytes.
const WHOLE_MAX: usize = 32 << 20;
const ONE_MAX: usize = 1 << 20;
/// Most entity ids whose look-up is kept.
const LOOKED_UP_MAX: u64 = 2_000;
/// Longest entity id, by the standard.
pub(super) const ENTITY_ID_MAX: usize = 1024;
/// How long somebody waits for newer metadata while there is older one.
const PATIENCE: Duration = Duration::from_secs(2);

pub(crate) struct Directory {
    settings: upstream::Saml,
    signers: Option<Arc<[Certificate]>>,
    /// What the file has, and when it was read.
    file: Option<(Arc<Listing>, Timestamp)>,
    whole: Fetched<Listing>,
    looked_up: Cache<String, Arc<Fetched<Listing>>>,
}

/// The providers in one text.
#[derive(Default)]
struct Listing {
    providers: Vec<Arc<RemoteProvider>>,
    /// The text, if it is about one provider.
    text: Option<Vec<u8>>,
}

impl Listing {
    fn read(text: &[u8], signers: Option<&[Certificate]>, now: Timestamp) -> Result<Self, String> {
        let providers = identity_providers(text, signers, now).map_err(|it| it.to_string())?;
        Ok(Self {
            text: (providers.len() == 1 && text.len() <= ONE_MAX).then(|| text.to_vec()),
            providers: providers.into_iter().map(Arc::new).collect(),
        })
    }
}

impl Directory {
    pub(super) fn open(settings: &upstream::Saml) -> Result<Self, String> {
        let signers = settings.signer_file.as_ref().map(|path| {
            let wrong = |says: String| format!("saml.signer_file: {}: {says}", path.display());
            let text = castor_config::pem::read_certificate_text(path)
                .map_err(|error| wrong(error.to_string()))?;
            Certificate::read_all(&text).map_err(|error| wrong(error.to_string()))
        });
        let signers: Option<Arc<[Certificate]>> = signers.transpose()?.map(Into::into);
        let now = clock::Clock::system().timestamp();
        let file = settings.metadata_file.as_ref().map(|path| {
            let wrong = |says: String| format!("saml.metadata_file: {}: {says}", path.display());
            let text = files::read_up_to(path, WHOLE_MAX as u64);
            let text = text.map_err(|error| wrong(error.to_string()))?;
            if text.len() > WHOLE_MAX {
                return Err(wrong(
                    "is larger than 32 MiB; use a metadata query (MDQ) URL with {0} \
                                  in saml.metadata_url"
                        .to_owned(),
                ));
            }
            // Metadata that has ended closes its provider, and must not keep the node from starting.
            let listing = Listing::read(&text, signers.as_deref(), now).or_else(|error| {
                Listing::read(&text, signers.as_deref(), Timestamp::UNIX_EPOCH).or(Err(error))
            });
            Ok((Arc::new(listing.map_err(wrong)?), now))
        });
        Ok(Self {
            settings: settings.clone(),
            file: file.transpose()?,
            signers,
            whole: Fetched::default(),
            looked_up: Cache::new(LOOKED_UP_MAX),
        })
    }

    /// Whether one address has all that is needed.
    pub(crate) fn is_whole(&self) -> bool {
        self.file.is_none() && (!self.settings.looks_up() || self.settings.provider.is_some())
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_whole() && self.whole.is_due()
    }

    pub(crate) async fn refresh(&self, calls: &Calls<'_>) {
        let fetch = self.fetch(calls, self.settings.provider.as_deref());
        // The failure is kept for operators.
        let _ = self.whole.get((Need::Current, calls.now), fetch).await;
    }

    fn listing(&self) -> Option<(Arc<Listing>, Timestamp)> {
        self.file.clone().or_else(|| self.whole.now())
    }

    pub(crate) fn text(&self) -> Option<Vec<u8>> {
        self.listing()?.0.text.clone()
    }

    async fn fetch(&self, calls: &Calls<'_>, entity: Option<&str>) -> Result<Listing, Failure> {
        let configured = self.settings.metadata_url.as_deref().unwrap_or_default();
        let looks_up = self.settings.looks_up();
        let question = Question {
            url: &configured.replace("{0}", &encode(entity.unwrap_or_default())),
            configured: &configured.replace("{0}", "0"),
            accept: Some("application/samlmetadata+xml, application/xml;q=0.9, */*;q=0.1"),
            is_signed: self.signers.is_some(),
            length_max: Some(if looks_up { ONE_MAX } else { WHOLE_MAX }),
            ..Question::default()
        };
        let answer = calls.ask(question).await?;
        match answer.status {
            // The provider has left the federation, so what was there before ends.
            StatusCode::NOT_FOUND if looks_up => return Ok(Listing::default()),
            StatusCode::OK => {}
            status => {
                return Err(invalid(format!(
                    "saml.metadata_url: the response is {status}"
                )));
            }
        }
        let (signers, now) = (self.signers.clone(), calls.now);
        let reading = tokio::task::spawn_blocking(move || {
            Listing::read(&answer.body, signers.as_deref(), now)
        });
        let read = reading.await.map_err(invalid)?;
        read.map_err(|says| invalid(format!("saml.metadata_url: {says}")))
    }

    /// The provider, or the member of the federation that somebody names.
    pub(super) async fn find(
        &self,
        calls: &Calls<'_>,
        chosen: Option<&str>,
        need: Need,
    ) -> Result<Arc<RemoteProvider>, Failure> {
        let entity = match self.settings.discovery_url {
            Some(_) => Some(chosen.unwrap_or_default()),
            None => self.settings.provider.as_deref(),
        };
        let fetch = self.fetch(calls, entity);
        let listing = match (&self.file, entity) {
            (Some((listing, _)), _) => Arc::clone(listing),
            (None, Some(entity)) if !self.is_whole() => {
                let own = self
                    .looked_up
                    .get_with_by_ref(entity, async { Arc::default() })
                    .await;
                // Nothing fetches these in the background.
                let need = if need == Need::Any {
                    Need::Current
                } else {
                    need
                };
                let current = own.get((need, calls.now), fetch);
                match own.now() {
                    None => current.await?,
                    Some((old, _)) => tokio::time::timeout(PATIENCE, current)
                        .await
                        .unwrap_or(Ok(old))?,
                }
            }
            (None, _) => self.whole.get((need, calls.now), fetch).await?,
        };
        self.pick(&listing, entity, calls.now)
    }

    fn pick(
        &self,
        listing: &Listing,
        entity: Option<&str>,
        now: Timestamp,
    ) -> Result<Arc<RemoteProvider>, Failure> {
        let is_member = self.settings.discovery_url.is_some();
        let refuse = |says: &str| match is_member {
            true => Cause::NotAllowed.because(format!("{}: {says}", entity.unwrap_or_default())),
            false => invalid(says),
        };
        let mut meant = listing.providers.iter();
        let found = match entity {
            Some(entity) => meant.find(|one| one.entity_id == entity),
            None if meant.len() > 1 => {
                return Err(refuse(
                    "the metadata has several IdPs; select one with saml.provider",
                ));
            }
            None => meant.next(),
        };
        let found = found.ok_or_else(|| refuse("the metadata has no such identity provider"))?;
        if found.valid_until.is_some_and(|end| end <= now) {
            return Err(invalid("the metadata has expired; get a current copy"));
        }
        let wanted = &self.settings.categories;
        if !wanted.is_empty() && !found.categories.iter().any(|one| wanted.contains(one)) {
            return Err(refuse("it has none of saml.categories"));
        }
        if is_member && found.is_hidden {
            return Err(refuse("it is hidden from discovery"));
        }
        let own = self.settings.discovery_url.as_deref();
        let mut endpoints = found.sign_in.iter().chain(&found.sign_out);
        match endpoints
            .all(|one| may_lead_to(&one.location, own) && may_lead_to(one.for_responses(), own))
        {
            true => Ok(Arc::clone(found)),
            false => Err(invalid(
                "the metadata has a URL without https, or with a private address",
            )),
        }
    }

    pub(super) fn state(&self, now: Timestamp) -> UpstreamState {
        let listing = self.listing();
        let is_one = self.settings.discovery_url.is_none();
        let one = listing.as_ref().filter(|_| is_one);
        let one =
            one.map(|(listing, _)| self.pick(listing, self.settings.provider.as_deref(), now));
        let (one, unusable) = match one {
            Some(Ok(one)) => (Some(one), None),
            Some(Err(failure)) => (None, Some(failure.detail)),
            None => (None, None),
        };
        let ends = one.and_then(|one| one.signing.iter().map(Certificate::not_after).max());
        let looked_up = self.looked_up.iter().filter_map(|(_, one)| one.now());
        let fetched = listing.map(|(_, when)| when);
        let fetched = fetched.or_else(|| looked_up.map(|(_, when)| when).max());
        UpstreamState {
            fetched: fetched.map(millis),
            problem: self.whole.problem().or(unusable),
            certificate_ends: ends.map(millis),
            ..UpstreamState::default()
        }
    }
}

/// Whether metadata may send browsers to an address. A member of a federation cannot send them into their own network, unless the
/// discovery service is there, too.
fn may_lead_to(url: &str, discovery_url: Option<&str>) -> bool {
    let is_private = |url: &str| {
        let uri = url.parse::<http::Uri>().unwrap_or_default();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        // No federation registers an address in place of a name.
        host.parse::<IpAddr>().is_ok() || !host.contains('.') || host.ends_with(".localhost")
    };
    is_protected(url) && (!is_private(url) || discovery_url.is_none_or(is_private))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_a_federation_leads_only_to_public_names_with_tls() {
        let federation = Some("https://ds.example.org/");
        assert!(may_lead_to("https://idp.example.edu/sso", federation));
        for url in [
            "https://10.0.0.1/",
            "https://[fe80::1]/",
            "https://localhost/",
            "https://router/",
        ] {
            assert!(!may_lead_to(url, federation), "{url}");
            assert!(may_lead_to(url, None), "an operator has chosen {url}");
        }
        for url in ["http://idp.example.edu/sso", "javascript:alert(1)"] {
            assert!(!may_lead_to(url, None), "{url}");
        }
    }
}
