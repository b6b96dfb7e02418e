//! Remembers the logout requests of external IdPs, for the sessions that this node lacks.
//!
//! Such a request names an alias and no user, and some protocols do not authenticate it. The aliases
//! of each kind of request therefore share 256 records, so that no number of requests can fill the
//! store. The keys and slots are part of the stored format.

use castor_proto::delta::{DestroyReason, Entry, ServiceKey};
use castor_proto::ticket::TicketKey;
use castor_replication::engine::{REVOCATION_KIND, RevocationTag};

use super::CLOCK_SKEW_MS;
use super::subject::derive_key;
use crate::tickets::{Replica, Session, TicketError};

const TAG: RevocationTag = RevocationTag(*b"idpl");

/// Whether an IdP has signed its logout request. Anybody can send an unsigned one, so those must not
/// displace the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdpLogoutKind {
    /// A SAML request, or an OIDC logout token.
    Signed,
    /// A CAS request, or an OIDC front-channel request.
    Unsigned,
}

impl Replica {
    /// Ends the browser sessions with one of these aliases that an absent node or a journal may have.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable, or if a waiting journal
    /// could undo the logout.
    pub async fn record_idp_logout(
        &self,
        aliases: &[String],
        kind: IdpLogoutKind,
    ) -> Result<(), TicketError> {
        let expiry = self.record_expiry(self.max_session_lifetime_ms());
        let mut may_be_undone = false;

        for alias in aliases {
            let (key, slot) = locate(alias, kind);
            let entry = Entry {
                watermarks: vec![(slot, self.now())],
                destroyed: Some(DestroyReason::Logout),
                ..Entry::bottom(key, REVOCATION_KIND, expiry)
            };
            may_be_undone |= self.may_be_undone(&self.handle.write_revocation(entry).await?);
        }

        if may_be_undone {
            return Err(TicketError::Unavailable);
        }
        Ok(())
    }

    pub(super) fn has_logged_out_at_idp(&self, session: &Session) -> bool {
        let Some(login) = session.tgt.principal.login.upstream() else {
            return false;
        };

        // A step-up inherits both times. Either may be long before the login: the stamp on a lone
        // node, and the authentication if the user had a session at the IdP.
        let logged_in_at = session
            .effective_stamp()
            .time
            .max(session.tgt.authenticated_at);
        let store = self.handle.store();
        if session.offline.is_some() || store.revocations().find_latest(&[TAG]) < Some(logged_in_at)
        {
            return false;
        }

        // A time in the future is from a wrong clock, and would end every new login until then.
        let period = logged_in_at..=self.now() + CLOCK_SKEW_MS;
        let has_logout = |(key, slot): (TicketKey, ServiceKey)| {
            let mut logouts = store
                .entry(&key)
                .into_iter()
                .flat_map(|entry| entry.watermarks);
            logouts.any(|(other, time)| other == slot && period.contains(&time))
        };
        login.aliases.iter().any(|alias| {
            has_logout(locate(alias, IdpLogoutKind::Signed))
                || has_logout(locate(alias, IdpLogoutKind::Unsigned))
        })
    }
}

/// Returns the record of an alias, and its slot there. Slot 0 is reserved in every record.
fn locate(alias: &str, kind: IdpLogoutKind) -> (TicketKey, ServiceKey) {
    let [record, a, b, c, d, e, f, g, h, ..] = *blake3::hash(alias.as_bytes()).as_bytes();
    let slot = u64::from_le_bytes([a, b, c, d, e, f, g, h]).max(1);

    let label = match kind {
        IdpLogoutKind::Signed => "signed idp logouts",
        IdpLogoutKind::Unsigned => "unsigned idp logouts",
    };
    (
        derive_key(label, &record.to_string(), TAG),
        ServiceKey(slot),
    )
}

#[cfg(test)]
mod tests {
    use castor_config::{Config, LiveConfig};
    use castor_user::{LoginMethod, UpstreamLogin, User, UserName};
    use prometheus::Registry;

    use crate::testing::{TestCluster, wait_until};
    use crate::tickets::{IdpLogoutKind, LoginStamp, Session, SessionStart, Tickets};

    #[tokio::test]
    async fn logout_ends_only_earlier_sessions_with_its_alias() {
        let folder = tempfile::tempdir().unwrap();
        let node = TestCluster::new("test", 1).start("n1", folder.path()).await;
        node.wait_until_ready().await;

        let config = LiveConfig::new(Config::defaults().unwrap());
        let tickets =
            Tickets::new(node.cluster.handle().clone(), config, &Registry::new()).unwrap();

        let log_in = async |alias: &str, previous: Option<&Session>| {
            let mut principal = User::decode(Default::default());
            principal.name = UserName::from_stored("ada");
            principal.login.method = LoginMethod::Upstream(Box::new(UpstreamLogin {
                provider: "campus".to_owned(),
                aliases: vec![alias.to_owned()],
                ..UpstreamLogin::default()
            }));
            let start = SessionStart {
                principal,
                handler: "campus",
                remember_me: false,
                client_address: String::new(),
                browser: None,
                max_lifetime_secs: None,
                max_idle_secs: None,
                previous: previous.map(Session::to_previous),
                stamp: previous.map_or(
                    LoginStamp::from_time(tickets.now()),
                    Session::effective_stamp,
                ),
            };
            tickets.start_session(start).await.unwrap()
        };

        let other = log_in("other", None).await;
        for kind in [IdpLogoutKind::Signed, IdpLogoutKind::Unsigned] {
            let alias = format!("{kind:?}");
            let earlier = log_in(&alias, None).await;
            tickets
                .record_idp_logout(std::slice::from_ref(&alias), kind)
                .await
                .unwrap();

            let logged_out_at = tickets.now();
            wait_until("the clock has advanced", || tickets.now() > logged_out_at).await;
            let step_up = log_in(&alias, Some(&earlier)).await;
            let later = log_in(&alias, None).await;

            let revoked =
                [&earlier, &step_up, &other, &later].map(|session| tickets.is_revoked(session));
            assert_eq!(revoked, [true, true, false, false], "{kind:?}");
        }
    }
}
