//! What the asked node finds out about Duo.

use crate::admin::Admin;
use castor_services::factors::Factor;

impl Admin {
    /// The names of the applications that accept only Duo, where it is not set up under their id.
    pub(super) fn without_duo(&self) -> Vec<String> {
        let (config, snapshot) = (self.config.load(), self.services.snapshot());
        let closed = snapshot.iter().filter(|one| {
            one.factors.factors == [Factor::Duo]
                && !one.factors.duo.is_served_by(&config.factors.duo)
        });
        closed.map(|one| one.name.clone()).collect()
    }

    /// Why Duo does not take the requests of this node; `None` if it does, or is not set up.
    pub(super) async fn duo_failure(&self) -> Option<String> {
        let config = self.config.load_full();
        let outbound = &self.federation.as_ref()?.outbound;
        let calls = self.factors.as_ref()?.duo(&config, outbound)?;
        let failure = calls.health_check().await.err();
        failure.map(|error| error.to_string())
    }
}
