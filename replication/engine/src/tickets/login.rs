//! A login at a service: creates the session and its first service ticket together.
//!
//! Both are sent at once: the session like any other (rule 16), the ticket to its view (rule 3). The command
//! is answered when both are stored where they must be.

use std::collections::BTreeMap;

use crate::{Created, Denied, Engine, Issued, NewReusable, NewSingleUse, Reply};

/// The results of a login so far.
#[derive(Default)]
struct PartialLogin {
    session: Option<Created>,
    ticket: Option<Result<Issued, Denied>>,
}

/// The logins under way, by the number of their command.
#[derive(Default)]
pub(crate) struct Logins(BTreeMap<u64, PartialLogin>);

impl Logins {
    /// Adds the result of one part. Returns the answer to the command; `None` while the other part is under
    /// way.
    pub(crate) fn with(&mut self, command: u64, part: Reply) -> Option<Reply> {
        let Some(half) = self.0.get_mut(&command) else {
            return Some(part);
        };
        match part {
            Reply::Created(Ok(session)) => half.session = Some(session),
            Reply::Issued(ticket) => half.ticket = Some(ticket),
            Reply::Created(Err(denied)) => {
                self.0.remove(&command);
                return Some(Reply::SignedIn(Err(denied)));
            }
            other => return Some(other),
        }
        let half = self.0.remove(&command)?;
        match half {
            PartialLogin {
                session: Some(session),
                ticket: Some(ticket),
            } => Some(Reply::SignedIn(Ok((session, ticket)))),
            half => {
                self.0.insert(command, half);
                None
            }
        }
    }
}

impl Engine {
    pub(crate) fn log_in(&mut self, command: u64, (session, ticket): (NewReusable, NewSingleUse)) {
        self.logins.0.insert(command, PartialLogin::default());
        if let Some(session) = self.create(command, session) {
            let ancestors = vec![session];
            self.issue(
                command,
                NewSingleUse {
                    ancestors,
                    ..ticket
                },
            );
        }
    }
}
