//! Another CAS server. The protocol has no state, so that is a part of the service URL, to which the ticket is bound.

use castor_config::upstream;
use castor_oidc::authorization::add_query;
use castor_saml::namespace::PROTOCOL;
use castor_saml::xml::{self, Element, Limits, Namespace};
use castor_user::attributes::Attributes;
use jiff::Timestamp;

use crate::calls::{Calls, Question};
use crate::exchange::{Cause, Claims, Failure, Hop, Logout, Message, Request, invalid};
use crate::provider::Provider;

const CAS: Namespace = Namespace::new("cas", "http://www.yale.edu/tp/cas");
/// The attribute that stands for the user name.
const USER: &str = "user";
/// Longest ticket, in bytes.
const TICKET_MAX: usize = 4096;

pub(crate) struct Cas(pub(crate) upstream::Cas);

impl Cas {
    fn url(
        &self,
        path: &str,
        request: &Request,
        mut fields: Vec<(&'static str, String)>,
    ) -> String {
        fields
            .extend((request.force || request.other_account).then(|| ("renew", "true".to_owned())));
        let url = format!("{}{path}", self.0.url.trim_end_matches('/'));
        add_query(&url, &fields)
    }

    pub(crate) fn ask(&self, provider: &Provider, calls: &Calls<'_>, request: &Request) -> Hop {
        let service = provider.return_url_with(calls, request);
        self.url("/login", request, vec![("service", service)])
            .into()
    }

    pub(crate) async fn accept(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
        let ticket = message.one("ticket").filter(|it| it.len() <= TICKET_MAX);
        let ticket =
            ticket.ok_or_else(|| Cause::Cancelled.because("the response has no ticket"))?;
        let path = match self.0.version {
            2 => "/serviceValidate",
            _ => "/p3/serviceValidate",
        };
        let service = provider.return_url_with(calls, request);
        let fields = vec![("service", service), ("ticket", ticket.to_owned())];
        let question = Question {
            url: &self.url(path, request, fields),
            configured: &self.0.url,
            accept: Some("application/xml, text/xml, */*;q=0.1"),
            ..Question::default()
        };
        let text = calls.text(path, question).await?;
        let root = xml::read(text.trim_start().as_bytes(), &Limits::RESPONSE);
        let root = root.map_err(|error| invalid(format!("{path}: {error}")))?;
        let mut claims = Claims {
            attributes: read(&root)?,
            aliases: vec![provider.alias(&["ticket", ticket])],
            ..Claims::default()
        };
        // With `renew`, the server validates only the ticket of a new sign-in.
        let is_new = request.force || claims.values("isFromNewLogin") == ["true"];
        let date = claims.values("authenticationDate").first();
        let date = date.and_then(|date| date.parse::<Timestamp>().ok());
        claims.proved_at = is_new.then_some(calls.now).or(date);
        Ok(claims)
    }

    pub(crate) fn sign_out(&self, provider: &Provider, calls: &Calls<'_>) -> Hop {
        let back = vec![("service", provider.logout_url(calls.base))];
        self.url("/logout", &Request::default(), back).into()
    }

    /// Nobody signs such a request. Only those who took part in the sign-in know its ticket.
    pub(crate) fn logout(provider: &Provider, message: &Message<'_>) -> Result<Logout, Failure> {
        let text = message.one("logoutRequest").unwrap_or_default();
        let root = xml::read(text.trim_start().as_bytes(), &Limits::RESPONSE).map_err(invalid)?;
        let ticket = root
            .required(PROTOCOL, "SessionIndex")
            .and_then(Element::text);
        Ok(Logout {
            aliases: vec![provider.alias(&["ticket", ticket.map_err(invalid)?.trim()])],
            answer: None,
        })
    }
}

/// The user name and the attributes in the answer to a validation.
fn read(root: &Element) -> Result<Attributes, Failure> {
    let mut parts = root.elements();
    let only = parts
        .next()
        .filter(|_| root.is(CAS, "serviceResponse") && parts.next().is_none());
    let answer = only.ok_or_else(|| invalid("the response is not a CAS serviceResponse"))?;
    if !answer.is(CAS, "authenticationSuccess") {
        // Its text repeats the ticket.
        let code = answer.attribute("code").unwrap_or_default();
        let cause = match code {
            "INVALID_TICKET" => Cause::Lost,
            _ => Cause::Refused,
        };
        let says = format!("the CAS server rejected the ticket: {code}");
        return Err(cause.because(says).showing(code));
    }
    let user = answer.required(CAS, USER).and_then(Element::text);
    let user = user.map_err(invalid)?.trim().to_owned();
    let mut found: Attributes = vec![(USER.to_owned(), vec![user])];
    let sent = answer
        .children(CAS, "attributes")
        .flat_map(Element::elements);
    for attribute in sent.filter(|attribute| attribute.local_name() != USER) {
        let (name, Ok(value)) = (attribute.local_name(), attribute.text()) else {
            continue;
        };
        match found.iter_mut().find(|(own, _)| own == name) {
            Some((_, values)) => values.push(value.to_owned()),
            None => found.push((name.to_owned(), vec![value.to_owned()])),
        }
    }
    Ok(found)
}
