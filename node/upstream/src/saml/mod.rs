//! An identity provider of SAML 2, or a federation of them, for which Castor is a service provider.
//!
//! `directory` finds the metadata of a provider, `attributes` says what counts of its attributes, and `logout` signs out in both
//! directions.

mod attributes;
mod directory;
mod logout;

use castor_api::upstream::UpstreamState;
use castor_config::upstream::{self, ReturnBy};
use castor_oidc::authorization::add_query;
use castor_saml::binding::{self, Kind, POST, REDIRECT};
use castor_saml::keys::Credential;
use castor_saml::message::{
    AuthnRequest, Comparison, Detail, Expected, Header, NotAccepted, RequestedContext, SignedIn,
    Status,
};
use castor_saml::metadata::{Endpoint, IdentityProvider, OwnService, RemoteProvider};
use castor_saml::namespace::ASSERTION;
use castor_saml::signature::sign;
use castor_saml::xml::{self, Draft, Element, Limits};
use castor_services::official;
use castor_util::percent::encode;
use jiff::Timestamp;

use crate::calls::Calls;
use crate::exchange::{Cause, Claims, Failure, Hop, Message, Request, invalid};
use crate::fetched::Need;
use crate::millis;
use crate::provider::Provider;
use directory::{Directory, ENTITY_ID_MAX};

pub(crate) struct Saml {
    settings: upstream::Saml,
    /// The first one signs.
    keys: Vec<Credential>,
    pub(crate) directory: Directory,
}

/// The id of a request has its state, because some providers lose `RelayState`.
fn request_id(request: &Request) -> String {
    format!("_{}", request.state)
}

/// The response in a form.
fn response(message: &Message<'_>) -> Result<Element, Failure> {
    let text = message
        .one(Kind::Response.parameter())
        .filter(|_| message.is_posted);
    let text = text.ok_or_else(|| invalid("no SAMLResponse was posted"))?;
    let bytes = binding::post::decode(Kind::Response, text, None).map_err(invalid)?;
    xml::read(&bytes, &Limits::RESPONSE).map_err(invalid)
}

/// The endpoint that a browser reaches best.
fn best(endpoints: &[Endpoint]) -> Option<&Endpoint> {
    let with = |binding: &str| endpoints.iter().find(|one| one.binding == binding);
    with(REDIRECT).or_else(|| with(POST))
}

impl Saml {
    pub(crate) fn open(settings: &upstream::Saml) -> Result<Self, String> {
        let keys = settings.key_files.iter().map(|path| {
            let wrong = |says: String| format!("saml.key_files: {}: {says}", path.display());
            let text =
                castor_config::pem::read_text(path).map_err(|error| wrong(error.to_string()))?;
            let key = Credential::read(&text, &text);
            let key = key.map_err(|error| {
                wrong(format!(
                    "{error}; the file must have a key and its certificate"
                ))
            })?;
            match key.can_decrypt() {
                true => Ok(key),
                false => Err(wrong("assertion encryption requires an RSA key".to_owned())),
            }
        });
        Ok(Self {
            settings: settings.clone(),
            keys: keys.collect::<Result<_, _>>()?,
            directory: Directory::open(settings)?,
        })
    }

    fn entity_id(&self, provider: &Provider, base: &str) -> String {
        let usual = || format!("{base}/sp/{}/metadata", encode(provider.name()));
        self.settings.entity_id.clone().unwrap_or_else(usual)
    }

    fn header(&self, provider: &Provider, calls: &Calls<'_>, id: String, to: &str) -> Header {
        Header {
            id,
            issue_instant: calls.now,
            destination: Some(to.to_owned()),
            issuer: self.entity_id(provider, calls.base),
        }
    }

    /// Signs a message, and says how the browser takes it to an address of the provider.
    fn send(
        &self,
        (binding, to): (&str, &str),
        (kind, draft): (Kind, Draft),
        relay_state: Option<&str>,
    ) -> Result<Hop, Failure> {
        let key = self
            .keys
            .first()
            .ok_or_else(|| invalid("there is no signing key"))?;
        if binding == REDIRECT {
            let url = binding::redirect::url(to, kind, draft.text(), relay_state, Some(key));
            return url.map(Hop::from).map_err(invalid);
        }
        let signed = sign(draft, key).map_err(invalid)?;
        Ok(Hop {
            url: to.to_owned(),
            form: binding::post::fields(kind, signed.text(), relay_state),
        })
    }

    pub(crate) async fn ask(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
    ) -> Result<Hop, Failure> {
        if let (Some(url), None) = (&self.settings.discovery_url, &request.entity) {
            // Discovery services compare it with the metadata up to the query.
            let back = provider.return_url_by(calls.base, ReturnBy::Path);
            let fields = [
                ("entityID", self.entity_id(provider, calls.base)),
                (
                    "return",
                    add_query(&back, &[("state", request.state.clone())]),
                ),
            ];
            return Ok(add_query(url, &fields).into());
        }
        let remote = self
            .directory
            .find(calls, request.entity.as_deref(), Need::Any)
            .await?;
        let endpoint = best(&remote.sign_in);
        let endpoint =
            endpoint.ok_or_else(|| invalid("the metadata has no SingleSignOnService URL"))?;
        let message = AuthnRequest {
            header: self.header(provider, calls, request_id(request), &endpoint.location),
            consumer_url: Some(provider.return_url(calls.base)),
            consumer_index: None,
            protocol_binding: Some(POST.to_owned()),
            force_authn: request.force || request.other_account,
            is_passive: false,
            name_id_format: self.settings.name_id_format.clone(),
            allow_create: self.settings.name_id_format.is_some(),
            context: (!request.contexts.is_empty()).then(|| RequestedContext {
                comparison: Comparison::Exact,
                classes: request.contexts.clone(),
            }),
            signed: false,
        };
        let to = (endpoint.binding.as_str(), endpoint.location.as_str());
        self.send(to, (Kind::Request, message.write()), Some(&request.state))
    }

    pub(crate) fn named_in(&self, message: &Message<'_>) -> (Option<String>, Option<String>) {
        let root = response(message).ok();
        let answered = root
            .as_ref()
            .and_then(|root| root.attribute("InResponseTo")?.strip_prefix('_'));
        let state = answered
            .or(message.one("RelayState"))
            .or(message.one("state"));
        let issuer = root
            .as_ref()
            .and_then(|root| root.child(ASSERTION, "Issuer").ok()??.text().ok());
        let entity = issuer.map(str::trim).or(message.one("entityID"));
        let entity =
            entity.filter(|id| self.settings.discovery_url.is_some() && id.len() <= ENTITY_ID_MAX);
        (state.map(str::to_owned), entity.map(str::to_owned))
    }

    pub(crate) async fn accept(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
        let root = response(message)?;
        // Only the provider that was asked can answer.
        let find = |need| self.directory.find(calls, request.entity.as_deref(), need);
        let check = |remote: &RemoteProvider| {
            let with = |form| {
                let expected = Expected {
                    issuer: &remote.entity_id,
                    certificates: &remote.signing,
                    destination: &provider.return_url_by(calls.base, form),
                    audience: &self.entity_id(provider, calls.base),
                    now: calls.now,
                    skew: provider.skew(),
                    keys: &self.keys,
                };
                // The caller has used up the state.
                SignedIn::accept(&root, &expected, |id| id == request_id(request))
            };
            match (
                with(provider.settings.returns_by()),
                provider.settings.returns_by(),
            ) {
                (Err(NotAccepted::Destination), ReturnBy::Path) => with(ReturnBy::Query),
                (Err(NotAccepted::Destination), ReturnBy::Query) => with(ReturnBy::Path),
                (checked, _) => checked,
            }
        };
        let mut remote = find(Need::Any).await?;
        let mut checked = check(&remote);
        if checked.as_ref().is_err_and(NotAccepted::is_unknown_key) {
            remote = find(Need::Newer).await?;
            checked = check(&remote);
        }
        let signed_in = checked.map_err(|error| match error {
            NotAccepted::Refused(status) => refusal(&status, request, calls.now),
            NotAccepted::Request => Cause::Lost.because(error),
            _ => invalid(error),
        })?;
        // Keycloak gives the time of its answer, also for a session of yesterday. So only an earlier time says anything.
        let is_past = |time: &Timestamp| calls.now.duration_since(*time) > provider.skew();
        let (session, aliases) = logout::session(provider, &remote, &signed_in);
        Ok(Claims {
            incomplete: None,
            attributes: attributes::that_count(provider, &remote, &signed_in),
            context: Some(signed_in.authn_context).filter(|class| !class.is_empty()),
            proved_at: Some(signed_in.authn_instant).filter(|time| request.force || is_past(time)),
            is_mail_unverified: false,
            session,
            aliases,
            help: remote.contact.clone(),
        })
    }

    pub(crate) fn own_metadata(
        &self,
        provider: &Provider,
        base: &str,
        institution: &IdentityProvider,
    ) -> String {
        let certificates: Vec<_> = self
            .keys
            .iter()
            .map(|key| key.certificate().clone())
            .collect();
        let back = provider.return_url_by(base, ReturnBy::Path);
        let user = official::plain(&provider.settings.user);
        let is_uri = |name: &&str| name.contains(':');
        let named = provider.named().into_iter();
        let requested =
            named.filter_map(|name| official::official(name).or(Some(name).filter(is_uri)));
        let service = OwnService {
            entity_id: &self.entity_id(provider, base),
            consumer: &provider.return_url(base),
            logout: &provider.logout_url(base),
            discovery_response: self.settings.discovery_url.as_ref().map(|_| back.as_str()),
            certificates: &certificates,
            names: &institution.display_names,
            subject_id: ["subject-id", "pairwise-id"]
                .into_iter()
                .find(|one| official::is_same(one, user)),
            requested: &requested.map(str::to_owned).collect::<Vec<_>>(),
            contacts: &institution.contacts,
            organization: institution.organization.as_ref(),
        };
        service.write()
    }

    pub(crate) fn state(&self, now: Timestamp) -> UpstreamState {
        let own = self.keys.first().map(|key| key.certificate().not_after());
        UpstreamState {
            own_certificate_ends: own.map(millis),
            ..self.directory.state(now)
        }
    }
}

/// The failure for a response that signs nobody in.
fn refusal(status: &Status, request: &Request, now: Timestamp) -> Failure {
    let code = match status.detail {
        Some(detail) => format!("{detail:?}"),
        None => format!("{:?}", status.code),
    };
    let words = status.message.as_deref().unwrap_or(&code);
    let cause = match status.detail {
        Some(Detail::NoAuthnContext) => Cause::Context,
        _ if crate::exchange::is_cancel(words) => Cause::Cancelled,
        // Not every provider says why it cannot do what was asked for.
        None | Some(Detail::RequestUnsupported) if !request.contexts.is_empty() => Cause::Context,
        _ => Cause::Refused,
    };
    let failure = cause.because(format!("the IdP returned {code}: {words}"));
    Failure {
        may_be_timeout: cause == Cause::Refused
            && may_be_timeout(status, millis(now).saturating_sub(request.began)),
        ..failure.showing(words)
    }
}

/// Whether the IdP's login page may have expired. SAML has no status for that, so IdPs answer `AuthnFailed` with any message.
fn may_be_timeout(status: &Status, waited_ms: u64) -> bool {
    const SIGNS: [&str; 5] = ["expired", "timeout", "timed out", "too long", "stale"];
    const LONG_WAIT_MS: u64 = 120_000;
    let message = status
        .message
        .as_deref()
        .unwrap_or_default()
        .to_ascii_lowercase();
    status.detail == Some(Detail::AuthnFailed)
        && (waited_ms >= LONG_WAIT_MS
            || message.is_empty()
            || SIGNS.iter().any(|sign| message.contains(sign)))
}
