//! Reads the answers of a CAS server as clients do.
//!
//! Promises: an answer is either understood completely or reported as odd with the reason. Does
//! not: send anything ([`crate::virtual_user`]) or judge ([`crate::judge`]).

pub mod form;
pub mod validation;

use crate::http::{CallError, HttpResponse, encode};

/// The answer to a request for a service ticket with an SSO cookie.
#[derive(Debug)]
pub enum TicketResponse {
    /// Redirect to the service with this ticket.
    Ticket(String),
    /// The login form: the server does not know the session.
    LoginForm,
    /// 5xx: the server cannot answer now.
    Unavailable(u16),
    /// Anything else that answered.
    Unexpected(String),
    /// No answer.
    Failed(CallError),
}

/// Reads the answer to `GET /login?service=…`.
pub fn parse_ticket_response(
    response: Result<HttpResponse, CallError>,
    service: &str,
) -> TicketResponse {
    match response {
        Ok(response) => {
            let status = response.status.as_u16();
            parse_ticket_parts(status, response.location(), &response.body, service)
        }
        Err(error) => TicketResponse::Failed(error),
    }
}

/// The same, from the parts of the answer that matter.
pub(crate) fn parse_ticket_parts(
    status: u16,
    location: Option<&str>,
    body: &[u8],
    service: &str,
) -> TicketResponse {
    let problem = match (status, location) {
        (301..=303, None) => "redirect without Location".to_owned(),
        (301..=303, Some(location)) => match extract_ticket(location, service) {
            Some(ticket) => return TicketResponse::Ticket(ticket.to_owned()),
            None => "redirect elsewhere than to the service with a ticket".to_owned(),
        },
        (200, _) if form::find_login(&String::from_utf8_lossy(body)).is_some() => {
            return TicketResponse::LoginForm;
        }
        (200, _) => "200 with a page that is not the login form".to_owned(),
        (500..=599, _) => return TicketResponse::Unavailable(status),
        _ => format!("status {status}"),
    };
    TicketResponse::Unexpected(problem)
}

/// The ticket in a redirect to `service`, when `location` is exactly that.
pub fn extract_ticket<'a>(location: &'a str, service: &str) -> Option<&'a str> {
    let separator = if service.contains('?') { '&' } else { '?' };
    let ticket = location
        .strip_prefix(service)?
        .strip_prefix(separator)?
        .strip_prefix("ticket=")?;
    let well_formed = ticket.starts_with("ST-")
        && ticket
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'-');
    well_formed.then_some(ticket)
}

/// URL that asks for a ticket for `service` (or the form, without a session).
pub fn login_url(base: &str, service: &str) -> String {
    format!("{base}/login?service={}", encode(service))
}

/// URL that validates `ticket` for `service`.
pub fn validate_url(base: &str, service: &str, ticket: &str) -> String {
    validate_url_at(&format!("{base}/serviceValidate"), service, ticket)
}

/// URL that validates `ticket` for `service` at this endpoint.
pub fn validate_url_at(endpoint: &str, service: &str, ticket: &str) -> String {
    format!(
        "{endpoint}?service={}&ticket={}",
        encode(service),
        encode(ticket)
    )
}

/// The ticket as logs may show it: kind, sequence and the last three characters.
pub fn mask(ticket: &str) -> String {
    let head: Vec<&str> = ticket.splitn(3, '-').take(2).collect();
    let third = ticket.char_indices().rev().nth(2);
    let tail = third.map_or(ticket, |(at, _)| &ticket[at..]);
    format!("{}-*****{tail}", head.join("-"))
}

/// The tag of the node that issued `ticket`: the first four characters of its last part, which has
/// four for each node that decides about it. Only a hint for people who read a report.
pub fn issuer_tag(ticket: &str) -> Option<&str> {
    let tags = ticket.rsplit('-').next()?;
    if tags.len() % 4 == 0 {
        tags.get(..4)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_is_taken_only_from_a_redirect_to_the_service() {
        let service = "http://127.0.0.1/app";
        assert_eq!(
            extract_ticket("http://127.0.0.1/app?ticket=ST-1-a-b", service),
            Some("ST-1-a-b")
        );
        assert_eq!(
            extract_ticket(
                "http://127.0.0.1/app?x=1&ticket=ST-1-a",
                &format!("{service}?x=1")
            ),
            Some("ST-1-a")
        );
        assert_eq!(
            extract_ticket("http://evil/app?ticket=ST-1-a", service),
            None
        );
        assert_eq!(
            extract_ticket("http://127.0.0.1/app?ticket=ST-1_a", service),
            None
        );
        assert_eq!(
            extract_ticket("http://127.0.0.1/app?ticket=TGT-1-a", service),
            None
        );
    }

    #[test]
    fn tickets_are_masked() {
        assert_eq!(mask("ST-12-secretsecret-ab12-cd34"), "ST-12-*****d34");
        assert_eq!(issuer_tag("ST-12-secretsecret-xyz"), None);
        assert_eq!(issuer_tag("ST-12-secretsecret-ab12cd34"), Some("ab12"));
    }
}
