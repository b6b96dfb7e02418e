//! How CAS services use the login page: they name themselves as `service` or `TARGET`, and get a ticket.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderName, HeaderValue};

use castor_services::ResponseType;
use castor_services::service_url::ServiceUrl;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::{LoginRefusal, NoTicket, Onward, Protocol, Target};
use castor_web::flow::FlowState;
use castor_web::headers;

/// The CAS protocol at the login page.
#[derive(Debug)]
pub(crate) struct CasProtocol;

/// How the browser takes its ticket to a service.
#[derive(Debug)]
struct TicketDelivery {
    url: ServiceUrl,
    response: ResponseType,
    /// Whether the ticket has the parameter names of SAML 1.1 instead of those of CAS.
    by_target: bool,
}

impl Protocol for CasProtocol {
    fn target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<Target, LoginRefusal>> {
        let service = flow.service.as_deref()?;
        Some(target(context, flow, service))
    }
}

fn target(
    context: &RequestContext<'_>,
    flow: &FlowState,
    service: &str,
) -> Result<Target, LoginRefusal> {
    let url = ServiceUrl::parse(service)
        .map_err(|error| LoginRefusal::Malformed(format!("the service URL is refused: {error}")))?;
    let found = match context.find_site(&url) {
        None => context
            .sso
            .services
            .cas_service(&url)
            .map(|registered| (url, registered)),
        site => site,
    };
    let Some((url, registered)) = found else {
        return Err(context.not_registered(service));
    };
    let response = flow
        .method
        .as_deref()
        .and_then(ResponseType::parse)
        .or(registered.response_type)
        .unwrap_or(ResponseType::Redirect);
    Ok(Target {
        address: url.as_str().to_owned(),
        registered,
        renew: false,
        onward: Arc::new(TicketDelivery {
            url,
            response,
            by_target: flow.by_target,
        }),
    })
}

impl Onward for TicketDelivery {
    /// Sends the ticket by a redirect, in a form, or in headers.
    fn send(&self, context: &RequestContext<'_>, ticket: &IssuedTicket<'_>) -> Response {
        let registered = ticket.authorized.user().service();
        let instead = registered.redirect_url.as_deref();
        let fields = self.parameters(ticket.id.as_str());
        match self.response {
            ResponseType::Redirect => context.redirect(&self.url.redirect_with(instead, &fields)),
            ResponseType::Post => {
                let action = instead.unwrap_or(self.url.as_str());
                let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
                context.post_page(
                    action,
                    &registered.name,
                    fields.into_iter().map(owned).collect(),
                )
            }
            ResponseType::Header => self.send_headers(context, ticket.id.as_str()),
        }
    }

    fn send_back(&self, context: &RequestContext<'_>, _: NoTicket) -> Response {
        context.redirect(&self.url.redirect())
    }
}

impl TicketDelivery {
    /// Parameters with the ticket; those of SAML 1.1 if the request named the service as `TARGET`.
    fn parameters<'a>(&'a self, ticket: &'a str) -> Vec<(&'a str, &'a str)> {
        if self.by_target {
            vec![("SAMLart", ticket), ("TARGET", self.url.as_str())]
        } else {
            vec![("ticket", ticket)]
        }
    }

    fn send_headers(&self, context: &RequestContext<'_>, ticket: &str) -> Response {
        let mut response = Response::new(Body::empty());
        let out = response.headers_mut();
        for (name, value) in [
            ("service", self.url.redirect().as_str()),
            ("ticket", ticket),
        ] {
            if let Ok(value) = HeaderValue::try_from(value) {
                out.insert(HeaderName::from_static(name), value);
            }
        }
        headers::of_any(out, context.client.https);
        response
    }
}
