//! Issues service tickets.

use castor_proto::ticket::{Payload, St, TicketId, TicketKey};
use castor_replication::engine::NewSingleUseTicket;

use super::{Session, TicketError, Tickets};

impl Tickets {
    /// Issues a service ticket, and marks the session as used. Returns when a majority of the view
    /// has the ticket and the visit is recorded.
    ///
    /// `lifetime_secs` is the lifetime from the service definition, if it sets one.
    ///
    /// # Errors
    /// Returns [`TicketError::SessionEnded`] if the session has ended.
    pub async fn issue_service_ticket(
        &self,
        session: &Session,
        service: St,
        lifetime_secs: Option<u32>,
    ) -> Result<TicketId, TicketError> {
        let new_ticket = self.new_service_ticket(vec![session.key()], service, lifetime_secs);
        let issued = self.handle.issue(new_ticket).await?;
        Ok(issued.body.id.clone())
    }

    pub(super) fn new_service_ticket(
        &self,
        ancestors: Vec<TicketKey>,
        service: St,
        lifetime_secs: Option<u32>,
    ) -> NewSingleUseTicket {
        NewSingleUseTicket {
            ancestors,
            lifetime_ms: self.policy().service_ticket_lifetime_ms(lifetime_secs),
            payload: Payload::St(service),
        }
    }
}
