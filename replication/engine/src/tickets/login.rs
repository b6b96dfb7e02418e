//! A login at a service: creates the session and its first service ticket together.
//!
//! Both are sent at once: the session like any other (rule 16), the ticket to its view (rule 3).
//! The command completes when both have been replicated.

use std::collections::BTreeMap;

use crate::{
    CreateTicketError, Created, Engine, Issued, NewReusableTicket, NewSingleUseTicket, Reply,
};

/// The results of a login so far.
#[derive(Default)]
struct PartialLogin {
    session: Option<Created>,
    ticket: Option<Result<Issued, CreateTicketError>>,
}

/// The logins in progress, by command id.
#[derive(Default)]
pub(crate) struct PartialLogins(BTreeMap<u64, PartialLogin>);

impl PartialLogins {
    /// Combines the two partial results of a login, returning `None` until both have arrived.
    /// Replies to other commands pass through.
    pub(crate) fn merge_reply(&mut self, command_id: u64, part: Reply) -> Option<Reply> {
        let Some(login) = self.0.get_mut(&command_id) else {
            return Some(part);
        };
        match part {
            Reply::Created(Ok(session)) => login.session = Some(session),
            Reply::Issued(ticket) => login.ticket = Some(ticket),
            Reply::Created(Err(error)) => {
                self.0.remove(&command_id);
                return Some(Reply::SignedIn(Err(error)));
            }
            other => return Some(other),
        }
        let login = self.0.remove(&command_id)?;
        match login {
            PartialLogin {
                session: Some(session),
                ticket: Some(ticket),
            } => Some(Reply::SignedIn(Ok((session, ticket)))),
            login => {
                self.0.insert(command_id, login);
                None
            }
        }
    }
}

impl Engine {
    pub(crate) fn log_in(
        &mut self,
        command_id: u64,
        session: NewReusableTicket,
        ticket: NewSingleUseTicket,
    ) {
        self.logins.0.insert(command_id, PartialLogin::default());
        if let Some(session) = self.create(command_id, session) {
            let ancestors = vec![session];
            self.issue(
                command_id,
                NewSingleUseTicket {
                    ancestors,
                    ..ticket
                },
            );
        }
    }
}
