//! Delegation to another CAS server. The protocol has no state parameter, so the state is part of
//! the service URL, to which the ticket is bound.

use castor_config::upstream;
use castor_oidc::authorization::add_query;
use castor_saml::namespace::PROTOCOL;
use castor_saml::xml::{self, Element, Namespace, XmlLimits};
use castor_user::attributes::Attributes;
use jiff::Timestamp;

use crate::exchange::{
    BrowserMessage, CallbackMessage, UpstreamClaims, UpstreamError, UpstreamErrorKind,
    UpstreamLogout, UpstreamRequest, invalid,
};
use crate::http_client::{IdpHttpRequest, UpstreamContext};
use crate::provider::UpstreamProvider;

const CAS: Namespace = Namespace::new("cas", "http://www.yale.edu/tp/cas");
/// The attribute that holds the user name.
const USER_ATTRIBUTE: &str = "user";
const MAX_TICKET_BYTES: usize = 4096;

pub(crate) struct CasUpstream(pub(crate) upstream::CasUpstreamConfig);

impl CasUpstream {
    fn url(
        &self,
        path: &str,
        request: &UpstreamRequest,
        mut fields: Vec<(&'static str, String)>,
    ) -> String {
        fields
            .extend((request.force || request.other_account).then(|| ("renew", "true".to_owned())));
        let url = format!("{}{path}", self.0.url.trim_end_matches('/'));
        add_query(&url, &fields)
    }

    pub(crate) fn start_login(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        request: &UpstreamRequest,
    ) -> BrowserMessage {
        let service = provider.return_url_with_state(context, request);
        self.url("/login", request, vec![("service", service)])
            .into()
    }

    pub(crate) async fn verify_response(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        request: &UpstreamRequest,
        message: &CallbackMessage<'_>,
    ) -> Result<UpstreamClaims, UpstreamError> {
        let ticket = message
            .single("ticket")
            .filter(|ticket| ticket.len() <= MAX_TICKET_BYTES);
        let ticket = ticket.ok_or_else(|| {
            UpstreamErrorKind::Cancelled.with_detail("the response has no ticket")
        })?;
        let path = match self.0.version {
            2 => "/serviceValidate",
            _ => "/p3/serviceValidate",
        };
        let service = provider.return_url_with_state(context, request);
        let fields = vec![("service", service), ("ticket", ticket.to_owned())];
        let validation = IdpHttpRequest {
            url: &self.url(path, request, fields),
            configured_url: &self.0.url,
            accept: Some("application/xml, text/xml, */*;q=0.1"),
            ..IdpHttpRequest::default()
        };
        let text = context.fetch_text(path, validation).await?;
        let root = xml::parse(text.trim_start().as_bytes(), &XmlLimits::RESPONSE);
        let root = root.map_err(|error| invalid(format!("{path}: {error}")))?;
        let mut claims = UpstreamClaims {
            attributes: parse_validation(&root)?,
            aliases: vec![provider.alias(&["ticket", ticket])],
            ..UpstreamClaims::default()
        };
        // With `renew`, the server accepts only a ticket from a new login.
        let is_new = request.force || claims.values("isFromNewLogin") == ["true"];
        let date = claims.values("authenticationDate").first();
        let date = date.and_then(|date| date.parse::<Timestamp>().ok());
        claims.authenticated_at = is_new.then_some(context.now).or(date);
        Ok(claims)
    }

    pub(crate) fn start_logout(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
    ) -> BrowserMessage {
        let fields = vec![("service", provider.logout_url(context.base_url))];
        self.url("/logout", &UpstreamRequest::default(), fields)
            .into()
    }

    /// Parses a CAS logout request. It is unsigned, and is authenticated by the service ticket,
    /// which only the parties to the login know.
    pub(crate) fn handle_logout_request(
        provider: &UpstreamProvider,
        message: &CallbackMessage<'_>,
    ) -> Result<UpstreamLogout, UpstreamError> {
        let text = message.single("logoutRequest").unwrap_or_default();
        let root =
            xml::parse(text.trim_start().as_bytes(), &XmlLimits::RESPONSE).map_err(invalid)?;
        let ticket = root
            .required_child(PROTOCOL, "SessionIndex")
            .and_then(Element::text);
        Ok(UpstreamLogout {
            aliases: vec![provider.alias(&["ticket", ticket.map_err(invalid)?.trim()])],
            is_signed: false,
            response: None,
        })
    }
}

/// Extracts the user name and the attributes from a validation response.
fn parse_validation(root: &Element) -> Result<Attributes, UpstreamError> {
    let mut parts = root.elements();
    let child = parts
        .next()
        .filter(|_| root.is(CAS, "serviceResponse") && parts.next().is_none());
    let result = child.ok_or_else(|| invalid("the response is not a CAS serviceResponse"))?;
    if !result.is(CAS, "authenticationSuccess") {
        // Use only the code, because the message contains the ticket.
        let code = result.attribute("code").unwrap_or_default();
        let kind = match code {
            "INVALID_TICKET" => UpstreamErrorKind::StateLost,
            _ => UpstreamErrorKind::Refused,
        };
        let detail = format!("the CAS server rejected the ticket: {code}");
        return Err(kind.with_detail(detail).with_display_text(code));
    }
    let user = result
        .required_child(CAS, USER_ATTRIBUTE)
        .and_then(Element::text);
    let user = user.map_err(invalid)?.trim().to_owned();
    let mut attributes: Attributes = vec![(USER_ATTRIBUTE.to_owned(), vec![user])];
    let elements = result
        .children(CAS, "attributes")
        .flat_map(Element::elements);
    for attribute in elements.filter(|attribute| attribute.local_name() != USER_ATTRIBUTE) {
        let (name, Ok(value)) = (attribute.local_name(), attribute.text()) else {
            continue;
        };
        match attributes.iter_mut().find(|(key, _)| key == name) {
            Some((_, values)) => values.push(value.to_owned()),
            None => attributes.push((name.to_owned(), vec![value.to_owned()])),
        }
    }
    Ok(attributes)
}
