//! Signs somebody out at a SAML provider, and takes the provider's signed requests to sign somebody out here.

use castor_saml::address;
use castor_saml::binding::redirect::Received;
use castor_saml::binding::{self, Kind, POST, REDIRECT};
use castor_saml::message::{LogoutRequest, LogoutResponse, NameId, SignedIn, Status};
use castor_saml::metadata::RemoteProvider;
use castor_saml::namespace::ASSERTION;
use castor_saml::signature::{Sha1, verify};
use castor_saml::xml::{self, Element, Limits};
use jiff::SignedDuration;

use super::directory::ENTITY_ID_MAX;
use super::{Saml, best};
use crate::calls::Calls;
use crate::exchange::{Failure, Hop, Logout, Message, RemoteSession, invalid};
use crate::fetched::Need;
use crate::provider::Provider;

/// How long a request to sign out counts.
const LIFE: SignedDuration = SignedDuration::from_mins(5);
/// How long Castor's own one does: it may wait while the browser goes round the applications.
const OWN_LIFE: SignedDuration = SignedDuration::from_mins(15);
/// Most sessions that one request names.
const INDEXES_MAX: usize = 32;

/// What is needed to sign somebody out there, and the names by which the provider ends the session here.
pub(super) fn session(
    provider: &Provider,
    remote: &RemoteProvider,
    signed_in: &SignedIn,
) -> (RemoteSession, Vec<String>) {
    let mut aliases = Vec::new();
    let name_id = signed_in.name_id.clone().map(|id| {
        let (entity, index) = (&remote.entity_id, signed_in.session_index.as_ref());
        aliases.push(provider.alias(&[entity, &id.value]));
        aliases.extend(index.map(|index| provider.alias(&[entity, &id.value, index])));
        (
            id.value,
            [id.format, id.name_qualifier, id.sp_name_qualifier],
        )
    });
    let session = RemoteSession {
        entity: Some(remote.entity_id.clone()),
        name_id,
        hint: signed_in.session_index.clone(),
    };
    (session, aliases)
}

fn received(kind: Kind, message: &Message<'_>) -> Result<Received, Failure> {
    if !message.is_posted {
        return binding::redirect::decode(message.query).map_err(invalid);
    }
    let text = message.one(kind.parameter()).unwrap_or_default();
    let relay_state = message.one("RelayState");
    Ok(Received {
        kind,
        message: binding::post::decode(kind, text, relay_state).map_err(invalid)?,
        relay_state: relay_state.map(str::to_owned),
        signature: None,
    })
}

impl Saml {
    pub(crate) fn has_refused_logout(message: &Message<'_>) -> bool {
        let received = received(Kind::Response, message).ok();
        let root = received.and_then(|it| xml::read(&it.message, &Limits::MESSAGE).ok());
        let response = root.and_then(|root| LogoutResponse::read(&root).ok());
        response.is_some_and(|response| response.refusal().is_some())
    }

    pub(crate) async fn sign_out(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        session: &RemoteSession,
        id: &str,
    ) -> Result<Option<Hop>, Failure> {
        let remote = self
            .directory
            .find(calls, session.entity.as_deref(), Need::Any)
            .await?;
        let Some((endpoint, name_id)) = best(&remote.sign_out).zip(session.name_id.clone()) else {
            return Ok(None);
        };
        let (value, [format, name_qualifier, sp_name_qualifier]) = name_id;
        let request = LogoutRequest {
            header: self.header(provider, calls, format!("_{id}"), &endpoint.location),
            not_on_or_after: Some(calls.now + OWN_LIFE),
            name_id: NameId {
                value,
                format,
                name_qualifier,
                sp_name_qualifier,
            },
            session_indexes: session.hint.iter().cloned().collect(),
            signed: false,
        };
        let to = (endpoint.binding.as_str(), endpoint.location.as_str());
        self.send(to, (Kind::Request, request.write()), None)
            .map(Some)
    }

    pub(crate) async fn logout(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        message: &Message<'_>,
        id: &str,
    ) -> Result<Logout, Failure> {
        let received = received(Kind::Request, message)?;
        let root = xml::read(&received.message, &Limits::MESSAGE).map_err(invalid)?;
        let issuer = root.required(ASSERTION, "Issuer").and_then(Element::text);
        let issuer = Some(issuer.map_err(invalid)?).filter(|id| id.len() <= ENTITY_ID_MAX);
        let check = |remote: &RemoteProvider| match &received.signature {
            Some(signature) => signature.verify(&remote.signing, Sha1::Refused),
            None => verify(&root, &remote.signing, Sha1::Refused),
        };
        let mut remote = self.directory.find(calls, issuer, Need::Any).await?;
        if check(&remote).is_err() {
            remote = self.directory.find(calls, issuer, Need::Newer).await?;
            check(&remote).map_err(invalid)?;
        }
        // Only now is anything decrypted.
        let request = LogoutRequest::read_with(&root, &self.keys).map_err(invalid)?;
        let header = &request.header;
        let own = [
            provider.logout_url(calls.base),
            provider.return_url(calls.base),
        ];
        let is_here = |to: &String| own.iter().any(|own| address::is_same(own, to));
        if header.issuer != remote.entity_id || !header.destination.as_ref().is_some_and(is_here) {
            return Err(invalid(
                "the request is from another IdP, or for another URL",
            ));
        }
        let age = calls.now.duration_since(header.issue_instant);
        if age.abs() > LIFE + provider.skew() {
            return Err(invalid(format!(
                "the request is {} s old; check the clocks",
                age.as_secs()
            )));
        }
        let (entity, name) = (remote.entity_id.as_str(), request.name_id.value.as_str());
        let indexes = request.session_indexes.iter().take(INDEXES_MAX);
        let mut aliases: Vec<_> = indexes
            .map(|it| provider.alias(&[entity, name, it]))
            .collect();
        if aliases.is_empty() {
            aliases.push(provider.alias(&[entity, name]));
        }
        // A form may come from the provider's server, which would follow a redirect.
        let binding = if message.is_posted { POST } else { REDIRECT };
        let same = remote.sign_out.iter().find(|one| one.binding == binding);
        let answer = same.or_else(|| best(&remote.sign_out)).map(|endpoint| {
            let to = endpoint.for_responses();
            let response = LogoutResponse {
                header: self.header(provider, calls, format!("_{id}"), to),
                in_response_to: Some(header.id.clone()),
                status: Status::SUCCESS,
                signed: false,
            };
            let relay_state = received.relay_state.as_deref();
            self.send(
                (&endpoint.binding, to),
                (Kind::Response, response.write()),
                relay_state,
            )
        });
        let answer = answer.transpose()?;
        Ok(Logout { aliases, answer })
    }
}
